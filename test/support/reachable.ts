/** Counts what an object keeps in memory. It sees private fields and closures, through the inspector of this process. */
import { type Runtime, Session } from 'node:inspector';

type Field = readonly [name: string, value: unknown];

/** The global through which values pass to the inspector and back. */
const MAILBOX = 'ebbmarkInspected';
const globals = globalThis as Record<string, unknown>;

/**
 * Counts the values that the roots can reach. Each counts for the nearest field of a class that leads to it.
 * @param isOutside stops the walk at an object
 * @returns the counts by names such as `RowBuffer.#partitions`
 */
export function countReachable(
  roots: readonly object[],
  isOutside: (object: object) => boolean,
): ReadonlyMap<string, number> {
  const session = new Session();
  session.connect();
  const counts = new Map<string, number>();
  const holders = new Map(roots.map((root) => [root, 'the root']));
  for (const [object, holder] of holders) {
    const kind = isPlain(object) ? null : object.constructor.name;
    for (const [field, value] of fieldsOf(session, object)) {
      const name = kind === null ? holder : `${kind}.${field}`;
      counts.set(name, (counts.get(name) ?? 0) + 1);
      if (isObject(value) && !holders.has(value) && !isOutside(value)) holders.set(value, name);
    }
  }
  session.disconnect();
  delete globals[MAILBOX];
  return counts;
}

const isObject = (value: unknown): value is object => Object(value) === value;

const isCollection = (object: object): object is Map<unknown, unknown> | Set<unknown> | unknown[] =>
  object instanceof Map || object instanceof Set || Array.isArray(object);

const isPlain = (object: object): boolean =>
  isCollection(object) || typeof object === 'function' || (object.constructor ?? Object) === Object;

function fieldsOf(session: Session, object: object): readonly Field[] {
  if (ArrayBuffer.isView(object) || Object.prototype.toString.call(object) === '[object Module]') return [];
  if (isCollection(object)) return [...object].map((entry) => ['', entry]);
  const own = Object.entries(Object.getOwnPropertyDescriptors(object)).map(([name, { value }]): Field => [name, value]);
  if (typeof object === 'function') return hiddenFieldsOf(session, object);
  return isPlain(object) ? own : [...own, ...hiddenFieldsOf(session, object)];
}

/** The private fields of an object, or the variables that a function has captured. */
function hiddenFieldsOf(session: Session, object: object): readonly Field[] {
  const post = <T>(method: string, parameters: object): T => {
    let answer: unknown;
    // A session with its own process answers at once.
    session.post(method, parameters, (error, result) => {
      answer = error ?? result;
    });
    if (answer instanceof Error) throw answer;
    return answer as T;
  };
  const propertiesOf = (remote: Runtime.RemoteObject | undefined) =>
    post<Runtime.GetPropertiesReturnType & { privateProperties?: Runtime.PropertyDescriptor[] }>(
      'Runtime.getProperties',
      { objectId: remote!.objectId, ownProperties: true },
    );
  globals[MAILBOX] = object;
  const { result: remote } = post<Runtime.EvaluateReturnType>('Runtime.evaluate', { expression: MAILBOX });
  const { privateProperties = [], internalProperties = [] } = propertiesOf(remote);
  const scopes = internalProperties
    .filter(({ name }) => name === '[[Scopes]]')
    .flatMap(({ value }) => propertiesOf(value).result)
    .filter(({ value }) => /^(Closure|Block)/.test(value?.description ?? ''));
  // The outermost scope is the module, which all instances share.
  const variables = scopes.slice(0, -1).flatMap(({ value }) => propertiesOf(value).result);
  const fields = [...privateProperties, ...variables].filter(({ value }) => value?.objectId !== undefined);
  post('Runtime.callFunctionOn', {
    objectId: remote.objectId,
    functionDeclaration: `(...values) => { globalThis.${MAILBOX} = values; }`,
    arguments: fields.map(({ value }) => ({ objectId: value!.objectId })),
  });
  return fields.map(({ name }, index) => [name, (globals[MAILBOX] as unknown[])[index]]);
}
