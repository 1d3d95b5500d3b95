import { UnrecoverableError } from '../../../src/client/errors.ts';
import type { Input, Reader, Step } from '../../../src/ingest/ports.ts';

/** Collects all steps of an input from a position on, and throws at a bad one. Pass `steps` to keep the partial result. */
export async function stepsOf<R>(
  reader: Reader<R>,
  input: Input,
  from: string | null = null,
  steps: Step<R>[] = [],
): Promise<readonly Step<R>[]> {
  for await (const part of reader.read(input, from, new AbortController().signal)) {
    for (const step of 'next' in part ? [part] : part) {
      if ('error' in step) throw new UnrecoverableError(step.error);
      steps.push(step);
    }
  }
  return steps;
}
