import { VERSION } from '../../http/version.ts';
import { asCalled, facts } from '../output.ts';

interface Started {
  readonly url: string;
  /** The URL of the status page. Null: it is off. */
  readonly status: string | null;
  /** Address of the store, as in `--store`. */
  readonly store: string;
  readonly needsKeys: boolean;
}

/** The text that a person at a terminal sees when the server has started. */
export function greeting({ url, status, store, needsKeys }: Started): string {
  const places = facts([
    ['Server', url],
    ['Dashboard', `${url}/ui/`],
    ['API docs', `${url}/docs`],
    ...(status === null ? [] : [['Status', status] as const]),
    ['Store', store],
  ]);
  const isDefault = url === 'http://127.0.0.1:8080';
  const settings = [...(needsKeys ? ['EBBMARK_KEY=ebb_…'] : []), ...(isDefault ? [] : [`EBBMARK_URL=${url}`])];
  return [
    '',
    `Ebbmark ${VERSION} is running. Ctrl-C stops it.`,
    '',
    places.replace(/^/gm, '  '),
    '',
    'Put a first task into a topic, from another terminal:',
    '',
    ...settings.map((setting) => `  export ${setting}`),
    asCalled(`  ebbmark enqueue mail/welcome '{"to": "ada@example.org"}'`),
    '',
    '',
  ].join('\n');
}
