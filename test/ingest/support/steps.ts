import type { Input, Reader, Step } from '../../../src/ingest/ports.ts';

/** Collects all steps of an input from a position on. Pass `steps` to keep the partial result of a failing reader. */
export async function stepsOf<R>(
  reader: Reader<R>,
  input: Input,
  from: string | null = null,
  steps: Step<R>[] = [],
): Promise<readonly Step<R>[]> {
  for await (const part of reader.read(input, from, new AbortController().signal)) {
    steps.push(...('record' in part ? [part] : part));
  }
  return steps;
}
