/** Flags that derive from the schemas of the API, with their names, help and parsers. */
import { Command, Option } from 'commander';
import { OPERATIONS } from '../api/operations/index.ts';
import { optionFields } from '../api/operations/operation.ts';
import { type Schema, traitsOf } from '../api/schemas/schema.ts';
import { definedFields } from '../core/fields.ts';
import { durationMs, instant, integer, json, prefixFilter, several } from './arguments.ts';
import { withConnectionFlags } from './shared-flags.ts';

/** The flags that each command has, such as `--url` and `--json`. */
const COMMON_FLAGS = new Set(['--help', ...withConnectionFlags(new Command()).options.map(({ long }) => long)]);

export const kebabCase = (name: string): string => name.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);

/**
 * Adds a flag for each option of an operation, unless the command has a flag of that name.
 * @param omitted the options that get no generated flag
 * @returns a function that reads the operation's options from the parsed flags
 */
export function addApiFlags(
  command: Command,
  name: keyof typeof OPERATIONS,
  omitted: readonly string[] = [],
): () => object {
  const flags = Object.entries(optionFields(OPERATIONS[name]))
    .filter(([field]) => !omitted.includes(field))
    .map(([field, schema]) => ({ field, option: optionOf(field, schema) }));
  for (const { option } of flags)
    if (!command.options.some(({ long }) => long === option.long)) command.addOption(option);
  return () => {
    const given = flags.map(({ field, option }) => [field, command.getOptionValue(option.attributeName())]);
    return definedFields(Object.fromEntries(given));
  };
}

/**
 * Returns the flag for an option of an operation: `timeoutMs` becomes `--timeout`. If each command has that flag
 * already, the option's flag begins with `--with-`: `url` becomes `--with-url`.
 */
export function flagOf(field: string): string {
  const name = kebabCase(field.replace(/Ms$/, ''));
  return COMMON_FLAGS.has(`--${name}`) ? `--with-${name}` : `--${name}`;
}

/** Makes the flag of an option, with its help and its parser. */
function optionOf(field: string, schema: Schema): Option {
  const flag = flagOf(field);
  const option = (placeholder: string, more = ''): Option =>
    new Option(`${flag}${placeholder}`, plain(schema.description) + more).makeOptionMandatory(
      !traitsOf(schema).isOptional,
    );
  if (field.endsWith('Ms')) return option(' <time>', ' Give a unit: 30s, 5m.').argParser(durationMs);
  if (field.endsWith('At')) return option(' <time>', ' For example: 2030-01-31T08:00:00Z.').argParser(instant);
  if (field === 'prefix') return option(' <text>').argParser(prefixFilter);
  if (Array.isArray(schema.enum)) return option(' <choice>').choices(schema.enum.map(String));
  if (schema.type === 'boolean') return option('');
  if (schema.type === 'integer') return option(' <n>').argParser(integer);
  if (schema.type === 'string') return option(' <text>');
  const isTexts = schema.type === 'array' && (schema.items as Schema).type === 'string';
  return isTexts
    ? option(' <text>', ' Repeat it for more.').argParser(several(String))
    : option(' <json>').argParser(json);
}

export const plain = (description = ''): string =>
  description.replaceAll('`', '').replace(/, in milliseconds(?=\.)/, '');
