import type { ActiveInput } from './active-input.ts';
import type { Settings } from './pipeline-context.ts';
import type { InputInfo, SinkPort } from './ports.ts';

/**
 * Warns if a new input has the same name as an earlier, partly stored input. The new input is often a corrected file,
 * so some records may be stored twice. The pipeline still reads it, because it may also contain new records.
 */
export async function warnOfEarlierVersions(
  { sink, name: pipeline, log }: Settings & { readonly sink: Pick<SinkPort<never>, 'partlyStored'> },
  inputs: readonly ActiveInput[],
): Promise<void> {
  if (inputs.length === 0) return;
  const keys = new Set(inputs.map(({ key }) => key));
  try {
    for (const earlier of await sink.partlyStored(
      pipeline,
      inputs.map(({ input }) => input.name),
    )) {
      if (keys.has(earlier.id)) continue;
      const fields = { pipeline, input: earlier.name, reason: adviceFor(earlier) };
      log.warn(fields, 'reading a new version of a partly stored input from its start');
    }
  } catch (error) {
    log.warn({ err: error, pipeline }, 'failed to look for partly stored versions of new inputs');
  }
}

function adviceFor({ id, state, records }: InputInfo): string {
  if (state === 'done') {
    return (
      `${records} records of an earlier version are stored, all but its rejects. If the new version repeats them, delete them once. ` +
      `Then delete the rows of ebbmark_rejects with the input_id '${id}'. Send corrected records in a file of their own`
    );
  }
  if (records === 0)
    return `an earlier version is dead, and a redrive would store its records too. To prevent that, delete the row '${id}' of ebbmark_inputs`;
  return (
    `the first ${records} records of an earlier version are stored. If the new version repeats them, delete them once. ` +
    `Then delete the row '${id}' of ebbmark_inputs. To pass a bad record without a new version, redrive with badRecords: 'reject'`
  );
}

/**
 * Returns the advice to log with a dead input or a rejected record. It warns that a corrected file stores the good
 * records again. `warnOfEarlierVersions` is not enough: it misses a corrected file that arrived before the failure.
 */
export const versionAdvice = ({ hasVersions }: Settings): { readonly advice?: string } =>
  hasVersions
    ? {
        advice:
          'A corrected version, also one that was sent already, stores the good records again. Then delete them once, ' +
          'and do not redrive this version',
      }
    : {};

/**
 * Warns that dead inputs were skipped. This can surprise users: an object that is uploaded again with the same
 * contents may be the same input, and then stays dead.
 */
export function warnOfDeadInputs({ name: pipeline, log }: Settings, inputs: readonly ActiveInput[]): void {
  for (const { input } of inputs) {
    log.warn({ pipeline, input: input.name }, 'skipped an input that is marked as dead; redrive it to continue');
  }
}
