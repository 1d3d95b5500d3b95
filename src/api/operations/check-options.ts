/** Checks the optional last argument of a method. A caller in plain JavaScript passes neither the compiler nor a schema. */
import { invalid } from '../../core/errors.ts';
import { checkFields } from '../../core/fields.ts';
import { needsOptions, type Operation, optionFields, takesOptions } from './operation.ts';

/**
 * Refuses options that are no object, unknown fields, and flags that are no booleans. An ignored option could widen a call:
 * `redrive(topic, { id })` would redrive all dead letters. Commands check the other values themselves.
 * @throws QueueError `invalid-input`
 */
export function checkOptions(name: string, operation: Operation, args: readonly unknown[]): void {
  if (!takesOptions(operation) || needsOptions(operation)) return;
  const options = args[operation.params?.length ?? 0];
  const fields = optionFields(operation);
  const example = `{ ${Object.keys(fields)[0]}: … }`;
  if (typeof options !== 'object' || options === null || Array.isArray(options))
    throw invalid('options', options, `an object with the options of ${name}`, example);
  const known = new Set([...Object.keys(fields), ...(operation.waits === undefined ? [] : ['signal'])]);
  checkFields(options, '', `the options of ${name}`, known, example);
  for (const [field, value] of Object.entries(options)) {
    if (fields[field]?.type === 'boolean' && value !== undefined && typeof value !== 'boolean')
      throw invalid(`/${field}`, value, 'true or false', 'true');
  }
}
