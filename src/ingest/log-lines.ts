import { textOfError } from '../core/errors.ts';
import type { QueueLogger } from '../open.ts';

/** Makes a logger that prints each warning and error of a pipeline as one line: `pipeline, input: message: cause`. */
export function textLogger(print: (line: string) => void): QueueLogger {
  const log = (fields: object, message: string): void => {
    const { err, pipeline, input, reason, advice, more } = fields as Readonly<Record<string, unknown>>;
    const where = [pipeline, input].filter((part) => part !== undefined).join(', ');
    const why = err === undefined ? reason : textOfError(err);
    const line = [where, message, why].filter((part) => part !== undefined).join(': ');
    print(`${line}${more === undefined ? '' : ` (and ${more} more)`}${advice === undefined ? '' : `. ${advice}`}`);
  };
  return { info() {}, warn: log, error: log };
}
