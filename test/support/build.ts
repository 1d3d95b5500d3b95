/** Tests start processes from what is built, which takes a third of the time of a start with tsx. */
export { build as default } from '../../scripts/build.ts';
