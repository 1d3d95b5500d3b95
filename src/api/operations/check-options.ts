/**
 * Validates a method's options at run time. Neither the compiler nor an HTTP schema checks a call from plain
 * JavaScript.
 */
import { invalid } from '../../core/errors.ts';
import { checkFields } from '../../core/fields.ts';
import { type Schema, traitsOf } from '../schemas/schema.ts';
import { type Operation, optionFields, takesSignal } from './operation.ts';

const isOptionalText = (field: Schema) => field.type === 'string' && !field.enum && traitsOf(field).isOptional;

/**
 * Makes a validator for an operation's options. The validator refuses unknown fields, because a typo is dangerous:
 * `redrive(topic, { id })` would redrive all dead letters. It also checks the types of booleans, optional strings and
 * `signal`. Commands check the other values.
 * @returns a function that throws QueueError `invalid-input`
 */
export function optionsCheck(name: string, operation: Operation): (options: unknown) => void {
  const fields = optionFields(operation);
  const names = Object.keys(fields);
  const known = new Set(takesSignal(operation) ? [...names, 'signal'] : names);
  const flags = names.filter((field) => fields[field]?.type === 'boolean');
  const texts = names.filter((field) => isOptionalText(fields[field]!));
  const [subject, example] = [`the options of ${name}`, `{ ${[...known][0]}: … }`];
  return (options) => {
    if (typeof options !== 'object' || options === null || Array.isArray(options))
      throw invalid('options', options, `an object with ${subject}`, example);
    checkFields(options, '', subject, known, example);
    for (const flag of flags) {
      const value = (options as Record<string, unknown>)[flag];
      if (value !== undefined && typeof value !== 'boolean') throw invalid(`/${flag}`, value, 'true or false', 'true');
    }
    for (const text of texts) {
      const value = (options as Record<string, unknown>)[text];
      if (value !== undefined && typeof value !== 'string')
        throw invalid(`/${text}`, value, 'a string', 'leave the option out');
    }
    const { signal } = options as { readonly signal?: AbortSignal };
    if (signal != null && typeof signal.addEventListener !== 'function')
      throw invalid('/signal', signal, 'an AbortSignal', 'AbortSignal.timeout(5000)');
  };
}
