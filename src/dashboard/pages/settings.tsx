/** The settings of a topic, compared with the defaults. */
import { useState } from 'preact/hooks';
import type { TopicInfo } from '../../api/queue.ts';
import {
  DEFAULT_SETTINGS,
  describeSetting,
  SETTING_NAMES,
  type SettingName,
  TOPIC_SETTINGS,
  type TopicSettings,
} from '../../core/settings.ts';
import { type CallError, call, path, refresh } from '../api.ts';
import { brief, count, Problem, say, useMay } from '../parts.tsx';

type Value = TopicSettings[SettingName];
/** The page has a button for `paused`. */
const NAMES = SETTING_NAMES.filter((name) => name !== 'paused');

/** The same word as on the command line. */
const INHERIT = 'default';

export function Settings(props: {
  /** A topic, or all topics below a prefix, such as `crawl/*`. */
  readonly topic: string;
  /** For a prefix: how many active topics a change concerns. */
  readonly topics?: number;
  readonly settings: TopicSettings;
  /** For each setting that is not a default: the topic or prefix that has set it. */
  readonly sources: TopicInfo['sources'];
}) {
  const { topic, topics, settings, sources = {} } = props;
  const [error, setError] = useState<CallError | null>(null);
  const mayChange = useMay('admin');
  const isChanged = (name: SettingName): boolean =>
    JSON.stringify(settings[name]) !== JSON.stringify(DEFAULT_SETTINGS[name]);
  const changed = NAMES.filter(isChanged);

  const save = async (form: HTMLFormElement): Promise<void> => {
    try {
      const texts = [...new FormData(form)] as [SettingName, string][];
      const edited = texts.filter(([name, text]) => text !== asText(settings[name]));
      if (edited.length === 0) return;
      const names = edited.map(([name]) => name).join(', ');
      if (topics !== undefined && !confirm(`Change ${names} of ${topic}? Active topics: ${count(topics)}.`)) return;
      const unset = edited.filter(([, text]) => text === INHERIT).map(([name]) => name);
      const patch = edited.filter(([, text]) => text !== INHERIT).map(([name, text]) => [name, parsed(text)]);
      await call('PUT', path('topics', topic), { ...Object.fromEntries(patch), unset });
      setError(null);
      say(`Changed ${names} of ${topic}.`);
      refresh();
    } catch (error) {
      setError(error as CallError);
    }
  };

  return (
    <details class="settings">
      <summary>
        <h2>Settings</h2>{' '}
        <span class="quiet">
          {changed.length === 0
            ? 'all defaults'
            : changed.map((name) => `${name} ${readable(name, settings[name])}`).join(' · ')}
        </span>
      </summary>
      {mayChange && (
        <p class="quiet">
          To take a setting back, type <code>{INHERIT}</code>.
        </p>
      )}
      <form
        onSubmit={(event) => {
          event.preventDefault();
          void save(event.currentTarget);
        }}
      >
        {NAMES.map((name) => (
          <label
            key={name}
            title={describeSetting(TOPIC_SETTINGS[name])}
            class={isChanged(name) ? 'changed' : undefined}
          >
            {name}
            <input
              // If the value has changed elsewhere, the field shows the new one.
              key={asText(settings[name])}
              name={name}
              defaultValue={asText(settings[name])}
              placeholder="none"
              readOnly={!mayChange}
              autocomplete="off"
            />
            <small>
              {(sources[name] ?? topic) !== topic && `from ${sources[name]}, `}default:{' '}
              {readable(name, DEFAULT_SETTINGS[name])}
            </small>
          </label>
        ))}
        {error !== null && <Problem error={error} />}
        {mayChange && (
          <button type="submit" class="main">
            Save
          </button>
        )}
      </form>
    </details>
  );
}

const asText = (value: Value): string => (value === null ? '' : JSON.stringify(value));

/** Parses the text as JSON. Invalid text is sent as a string, and the server explains the error. */
function parsed(text: string): unknown {
  if (text.trim() === '') return null;
  try {
    return JSON.parse(text);
  } catch {
    return text;
  }
}

function readable(name: SettingName, value: Value): string {
  if (value === null) return 'none';
  const { type } = TOPIC_SETTINGS[name];
  if (type === 'time') return new Date(value as number).toLocaleString();
  if (typeof value === 'number') return type === 'duration' ? brief(value) : count(value);
  return JSON.stringify(value);
}
