/** The settings of a topic or a prefix, in groups. */
import { useState } from 'preact/hooks';
import type { SettingsPatch, TopicInfo } from '../../api/queue.ts';
import { SETTING_NAMES, type SettingName, TOPIC_SETTINGS } from '../../core/settings.ts';
import { counted } from '../formatters.ts';
import { useMay } from '../rights.ts';
import { Action } from './action-button.tsx';
import { Badge, Card } from './basics.tsx';
import { Consequences, changeSettings, LABELS, labelOf, NAMED } from './setting-changes.tsx';
import { Control, type Value } from './setting-controls.tsx';

/** Settings without a label go into the group "Other". `paused` is left out, because the page has a button for it. */
const GROUPS = [
  ...Object.entries(NAMED).map(([title, labels]) => ({ title, names: Object.keys(labels) as SettingName[] })),
  { title: 'Other', names: SETTING_NAMES.filter((name) => !(name in LABELS) && name !== 'paused') },
].filter(({ names }) => names.length > 0);

/**
 * Validates all fields, and highlights the first invalid one. The form can read an invalid value as null, so saving
 * without this check could remove a configured limit.
 */
const areFieldsValid = (): boolean =>
  [...document.querySelectorAll<HTMLInputElement>('.setting input')].every((input) => input.reportValidity());

/** The settings form. For a prefix, `topics` is a phrase such as "12 active topics" for the confirmation dialog. */
export function Settings({ info, topics }: { readonly info: TopicInfo; readonly topics?: string }) {
  const { topic, settings, sources = {} } = info;
  const mayChange = useMay('admin');
  const [edits, setEdits] = useState<Partial<Record<SettingName, Value>>>({});
  const [discards, setDiscards] = useState(0);
  const changes = Object.entries(edits).filter(
    ([name, value]) => JSON.stringify(value) !== JSON.stringify(settings[name as SettingName]),
  );
  const patch = Object.fromEntries(changes) as SettingsPatch;
  const question = (patch: SettingsPatch) => (
    <>
      <p>
        Change the settings of <b>{topic}</b>?
        {topics !== undefined && ` This concerns ${topics}, each by itself, unless it overrides the setting.`}
      </p>
      <Consequences info={info} patch={patch} />
    </>
  );
  const save = async () => {
    const outcome = await changeSettings(info, patch);
    // Keeps the edits that the user has made during the call.
    setEdits((now) =>
      Object.fromEntries(Object.entries(now).filter(([name, value]) => value !== edits[name as SettingName])),
    );
    return outcome;
  };
  const discardAllBut = (kept: typeof edits): void => {
    setEdits(kept);
    setDiscards(discards + 1);
  };
  const reset = (name: SettingName) => {
    const { [name]: _, ...others } = edits;
    discardAllBut(others);
    return changeSettings(info, { unset: [name] });
  };
  const row = (name: SettingName) => (
    <div key={name} class="setting">
      <div>
        <strong>{labelOf(name)}</strong> <code class="quiet">{name}</code>{' '}
        {sources[name] !== undefined && (
          <Badge tone="ready">{sources[name] === topic ? 'Set here' : `From ${sources[name]}`}</Badge>
        )}
        <p class="quiet">
          {TOPIC_SETTINGS[name].about
            .replace('`tasks` in `perMs`', 'this many tasks in each period')
            .replaceAll('`', '')
            .replace('Null:', 'Empty:')}
        </p>
      </div>
      <fieldset disabled={!mayChange}>
        {sources[name] === topic && (
          <Action run={() => reset(name)} ask={question({ unset: [name] })}>
            Reset…
          </Action>
        )}
        <Control
          // Remounts the control after a discard, or when the stored value changes, so that it shows the new value.
          key={`${discards} ${JSON.stringify(settings[name])}`}
          name={name}
          label={labelOf(name)}
          value={name in edits ? edits[name]! : settings[name]}
          onChange={(value) => setEdits({ ...edits, [name]: value })}
        />
      </fieldset>
    </div>
  );
  return (
    <>
      {GROUPS.map(({ title, names }) => (
        <Card key={title} title={title}>
          {names.map(row)}
        </Card>
      ))}
      {changes.length > 0 && (
        <div class="dock">
          <b>{counted(changes.length, 'unsaved change')}</b>
          <button type="button" onClick={() => discardAllBut({})}>
            Discard
          </button>
          <Action run={save} ask={question(patch)} isValid={areFieldsValid} kind="main">
            Save…
          </Action>
        </div>
      )}
    </>
  );
}
