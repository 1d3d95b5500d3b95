/** Writes the Python method of an operation. Path parameters are positional, and options are keywords. */
import { isBulk, type Operation, optionFields } from '../../src/api/operations/operation.ts';
import { type Schema, traitsOf } from '../../src/api/schemas/schema.ts';
import type { Models } from './classes.ts';
import { capitalized, docstring, isDuration, pythonName, pythonText } from './names.ts';

const BODY = ' '.repeat(8);

/** Whether None is a value of the option. For all other options, None means «not given». */
const takesNone = (schema: Schema): boolean =>
  traitsOf(schema).bytes !== undefined || [schema.type].flat().includes('null');

function keyword(name: string, field: string, schema: Schema, models: Models): string {
  const type =
    field === 'topic' ? 'AnyTopic' : models.typeOf(schema, { parent: capitalized(name), field, isInput: true });
  if (!traitsOf(schema).isOptional) return `${pythonName(field)}: ${type}`;
  return `${pythonName(field)}: ${type} | ${takesNone(schema) ? 'Unset = UNSET' : 'None = None'}`;
}

function optionDoc(field: string, { description }: Schema): string[] {
  if (description === undefined) return [];
  const text = isDuration(field) ? description.replace(/(Default: [\d,]*[1-9][\d,]*)\./, '$1 ms.') : description;
  return [`${pythonName(field)}: ${pythonText(text)}`];
}

/** The argument `query` or `body` of a `Call`. */
function fieldsArgument(name: string, schema: Schema | undefined): string[] {
  if (schema === undefined) return [];
  const entries = Object.entries(traitsOf(schema).fields ?? {}).map(
    ([field, value]) => `    "${field}": ${takesNone(value) ? `nullable(${pythonName(field)})` : pythonName(field)},`,
  );
  return entries.length === 0 ? [`${name}={},`] : [`${name}={`, ...entries, '},'];
}

function callArguments(operation: Operation): string[] {
  const [method, path = ''] = (operation.http ?? '').split(' ');
  const params = (operation.params ?? []).map(({ name }) => pythonName(name));
  return [
    `"${method}",`,
    `"${path.replace(/:\w+/g, '{}')}",`,
    ...(params.length > 0 ? [`params=[${params.join(', ')}],`] : []),
    ...fieldsArgument('query', operation.query),
    ...fieldsArgument('body', operation.body),
    ...(operation.waits === undefined ? [] : [`wait=${pythonName(operation.waits)},`]),
    ...(isBulk(operation) ? ['is_bulk=True,'] : []),
    ...(operation.writes && operation.repeatable !== true ? ['is_repeatable=False,'] : []),
  ];
}

/** The lines of the method, for `Client` or for `AsyncClient`. */
export function method(name: string, operation: Operation, models: Models, isAsync: boolean): string[] {
  const { summary, description, params = [], output, errors = [] } = operation;
  const result = output === undefined ? 'None' : `models.${models.add(output, `${capitalized(name)}Result`)}`;
  const options = Object.entries(optionFields(operation));
  const parameters = [
    'self',
    ...params.map((param) => `${pythonName(param.name)}: ${param.name === 'topic' ? 'AnyTopic' : 'str'}`),
    ...(options.length > 0 ? ['*', ...options.map(([field, schema]) => keyword(name, field, schema, models))] : []),
  ];
  const raises = errors.length > 0 && `Raises QueueError: ${errors.map((code) => `\`${code}\``).join(', ')}.`;
  const paragraphs = [`${summary}.`, description, raises].flatMap((text) => (text ? [pythonText(text)] : []));
  const doc = isAsync
    ? docstring(BODY, [`${pythonText(summary)}. See \`Client.${pythonName(name)}\`.`])
    : docstring(
        BODY,
        paragraphs,
        options.flatMap(([field, schema]) => optionDoc(field, schema)),
      );
  const call = output === undefined ? 'self._call(call, object)' : `self._call(call, ${result})`;
  return [
    `    ${isAsync ? 'async ' : ''}def ${pythonName(name)}(`,
    ...parameters.map((parameter) => `${BODY}${parameter},`),
    `    ) -> ${result}:`,
    ...doc,
    `${BODY}call = Call(`,
    ...callArguments(operation).map((line) => `${BODY}    ${line}`),
    `${BODY})`,
    `${BODY}${output === undefined ? '' : 'return '}${isAsync ? 'await ' : ''}${call}`,
  ];
}
