/** Converts whole requests and answers to and from their JSON form. The schema says where bytes can occur. */
import { type Schema, traitsOf } from './schema.ts';

type Convert = (value: unknown) => unknown;

const isObject = (value: unknown): value is Record<string, unknown> => typeof value === 'object' && value !== null;

/**
 * Makes a function that applies `convertItem` to each object with a `JsonOrBytes` field. Malformed values pass
 * unchanged.
 * @param convertItem `toWire` or `fromWire`
 * @returns null if the values of the schema never contain bytes
 */
export function bytesConverter(schema: Schema | undefined, convertItem: (item: object) => object): Convert | null {
  if (schema === undefined) return null;
  if (schema.type === 'array') {
    const convert = bytesConverter(schema.items as Schema, convertItem);
    return convert && ((list) => (Array.isArray(list) ? list.map(convert) : list));
  }
  const fields = Object.entries(traitsOf(schema).fields ?? {});
  const hasBytes = fields.some(([, field]) => traitsOf(field).bytes !== undefined);
  const nested = fields.flatMap(([name, field]) => {
    const convert = bytesConverter(field, convertItem);
    return convert === null ? [] : [{ name, convert }];
  });
  if (!hasBytes && nested.length === 0) return null;
  return (value) => {
    if (!isObject(value)) return value;
    let item = value;
    for (const { name, convert } of nested) if (name in item) item = { ...item, [name]: convert(item[name]) };
    return hasBytes ? convertItem(item) : item;
  };
}
