/** Writes Python classes for schemas: dataclasses for users, and `TypedDict`s for the JSON that the client reads itself. */

import * as Common from '../../src/api/schemas/common.ts';
import * as Schemas from '../../src/api/schemas/index.ts';
import { COMPONENTS, type Fields, type Schema, Time, traitsOf } from '../../src/api/schemas/schema.ts';
import { SETTINGS } from '../../src/core/settings.ts';
import { capitalized, docstring, isDuration, pythonName, pythonText } from './names.ts';

const SCALARS: Readonly<Record<string, string>> = { string: 'str', boolean: 'bool', integer: 'int', number: 'float' };
/** Classes that users build themselves. */
const SHORTER_NAMES: Readonly<Record<string, string>> = { TopicSettingsRate: 'Rate', CreateKeyRate: 'KeyRate' };
const TIME_SETTINGS = new Set<string>(SETTINGS.filter(([, { type }]) => type === 'time').map(([name]) => name));

const resolve = (schema: Schema): Schema => COMPONENTS.find(({ $id }) => `${$id}#` === schema.$ref) ?? schema;

/** The exported name of each object schema, by its `properties`, which `Optional` and `Nullable` do not copy. */
const EXPORTED = new Map<unknown, string>(
  Object.entries({ ...Common, ...Schemas }).map(([name, value]) => [resolve(value as Schema).properties, name]),
);

const isTime = (field: string, { type, minimum, maximum }: Schema): boolean =>
  TIME_SETTINGS.has(field) || ([type].flat().includes('integer') && minimum === 0 && maximum === Time().maximum);

/** Where a schema occurs. It names a class without an exported name. */
interface Place {
  readonly parent: string;
  readonly field: string;
  /** Whether the caller gives the value. Such values take wider types. */
  readonly isInput?: boolean;
}

/** The classes of one Python module. */
abstract class Classes {
  /** The body of each class by its name, dependencies first. */
  protected readonly bodies = new Map<string, string>();

  /** The Python type of a schema. Adds the classes that it needs. */
  typeOf(reference: Schema, place: Place): string {
    const schema = resolve(reference);
    const types = [schema.type].flat() as (string | undefined)[];
    const [type] = types;
    if (type === undefined) return place.isInput ? 'object' : 'Any';
    return this.#valueType(type, schema, place) + (types.includes('null') ? ' | None' : '');
  }

  #valueType(type: string, schema: Schema, place: Place): string {
    if (Array.isArray(schema.enum)) {
      return `Literal[${schema.enum.flatMap((value) => (value === null ? [] : JSON.stringify(value))).join(', ')}]`;
    }
    if (type === 'array') {
      const field = isDuration(place.field) ? place.field : place.field.replace(/ies$/, 'y').replace(/s$/, '');
      return `${place.isInput ? 'Sequence' : 'list'}[${this.typeOf(schema.items as Schema, { ...place, field })}]`;
    }
    if (type !== 'object') return this.scalar(type, schema, place);
    if (schema.properties === undefined) {
      return `${place.isInput ? 'Mapping' : 'dict'}[str, ${this.typeOf(schema.additionalProperties as Schema, place)}]`;
    }
    return (place.isInput ? 'models.' : '') + this.add(schema, place.parent + capitalized(place.field));
  }

  /** Adds the class of an object schema, and returns its name. Schemas without an exported name share a class if they are equal. */
  add(reference: Schema, fallback: string): string {
    const schema = resolve(reference);
    const exported = this.nameOf(schema);
    const name = exported ?? SHORTER_NAMES[fallback] ?? fallback;
    const body = this.body(name, schema).join('\n');
    const twin = exported === undefined && [...this.bodies].find(([, other]) => other === body);
    if (twin) return twin[0];
    if ((this.bodies.get(name) ?? body) !== body) throw new Error(`two schemas are named ${name}; export one of them`);
    this.bodies.set(name, body);
    return name;
  }

  protected scalar(type: string, _schema: Schema, _place: Place): string {
    const scalar = SCALARS[type];
    if (scalar === undefined) throw new Error(`the JSON type ${type} has no Python type`);
    return scalar;
  }

  protected abstract nameOf(schema: Schema): string | undefined;
  protected abstract body(name: string, schema: Schema): string[];
}

/** Frozen dataclasses, with `datetime`, `timedelta` and `bytes`. */
export class Models extends Classes {
  protected nameOf = (schema: Schema) => EXPORTED.get(schema.properties);

  protected override scalar(type: string, schema: Schema, place: Place): string {
    if (isDuration(place.field)) return place.isInput ? 'Duration' : 'timedelta';
    return isTime(place.field, schema) ? 'datetime' : super.scalar(type, schema, place);
  }

  protected body(parent: string, schema: Schema): string[] {
    return Object.entries(traitsOf(schema).fields ?? {}).flatMap(([field, value]) => {
      const type = this.typeOf(value, { parent, field });
      const optional = type === 'Any' || type.endsWith(' | None') ? ' = None' : ' | None = None';
      // An object of several durations keeps its numbers, so its name keeps the unit.
      const unit = isDuration(field) && !type.includes('timedelta') ? '_ms' : '';
      const line = `    ${pythonName(field)}${unit}: ${type}${traitsOf(value).isOptional ? optional : ''}`;
      return value.description === undefined ? [line] : [line, ...docstring('    ', [pythonText(value.description)])];
    });
  }

  override toString(): string {
    const decorator = '@dataclass(frozen=True, kw_only=True)';
    return [...this.bodies].map(([name, body]) => `${decorator}\nclass ${name}(Model):\n${body}\n`).join('\n\n');
  }
}

/** `TypedDict`s with the names and units of the HTTP API. */
export class WireTypes extends Classes {
  protected nameOf = () => undefined;

  protected body(parent: string, schema: Schema): string[] {
    const required = (schema.required ?? []) as readonly string[];
    return Object.entries(schema.properties as Fields).map(([field, value]) => {
      const type = this.typeOf(value, { parent, field });
      return `    ${field}: ${required.includes(field) ? type : `NotRequired[${type}]`}`;
    });
  }

  override toString(): string {
    return [...this.bodies].map(([name, body]) => `class ${name}(TypedDict):\n${body}\n`).join('\n\n');
  }
}
