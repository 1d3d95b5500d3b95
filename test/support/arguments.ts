/** Checks the arguments of the simulators' command lines. `label` names the argument in the error, such as `--seeds`. */

export function whole(label: string, text: string, least = 0): number {
  if (/^\d{1,9}$/.test(text) && Number(text) >= least) return Number(text);
  throw new Error(`${label} is ${text}, but must be a whole number from ${least} on; for example: 42`);
}

export function oneOf<T extends string>(label: string, text: string, all: readonly T[]): T {
  const found = all.find((one) => one === text);
  if (found === undefined) throw new Error(`${label} is ${text}, but must be one of ${all.join(', ')}`);
  return found;
}
