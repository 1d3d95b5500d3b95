import { expect, it } from 'vitest';
import { flagOf } from '../../src/cli/api-flags.ts';

it.each([
  ['maxAttempts', '--max-attempts'],
  ['timeoutMs', '--timeout'],
])('the option %s gets the flag %s', (field, flag) => {
  expect(flagOf(field)).toBe(flag);
});

it.each(['url', 'store', 'json', 'help'])('an option %s does not replace the common flag', (field) => {
  expect(flagOf(field)).toBe(`--with-${field}`);
});
