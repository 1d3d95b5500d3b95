/** Builds the project before the tests. A process starts three times as fast from the build as with tsx. */
export { build as default } from '../../scripts/build.ts';
