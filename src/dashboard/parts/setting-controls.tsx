/** One control for each type of setting. An empty field stands for null. */
import type { ComponentType } from 'preact';
import { useState } from 'preact/hooks';
import {
  isNullable,
  RATE_BOUNDS,
  type RateSettings,
  type SettingName,
  TOPIC_SETTINGS,
  type TopicSettings,
} from '../../core/settings.ts';
import { duration } from '../../core/text.ts';
import { count, size } from '../formatters.ts';
import { NUMBER_FIELD } from './basics.tsx';

export type Value = TopicSettings[SettingName];

interface Bounds {
  readonly min: number;
  readonly max: number;
}

interface Props<T> {
  readonly label: string;
  readonly value: T | null;
  readonly required?: boolean;
  /** The allowed range of a numeric setting. */
  readonly bounds?: Bounds;
  readonly onChange: (value: T | null) => void;
}

const typeOf = (name: SettingName) => (name.endsWith('Bytes') ? 'bytes' : TOPIC_SETTINGS[name].type);

/** The input for one setting. Text fields ignore later changes of `value`; pass a new `key` to reset them. */
export function Control({ name, ...props }: Props<Value> & { readonly name: SettingName }) {
  const inputs = {
    boolean: Switch,
    count: Whole,
    bytes: Bytes,
    duration: Duration,
    rate: Rate,
    time: Time,
    bands: Bands,
  };
  const Input = inputs[typeOf(name)] as ComponentType<Props<Value>>;
  const setting = TOPIC_SETTINGS[name];
  return <Input {...props} required={!isNullable(setting)} {...('min' in setting && { bounds: setting })} />;
}

const Switch = ({ label, value, onChange }: Props<boolean>) => (
  <input
    type="checkbox"
    role="switch"
    aria-label={label}
    aria-checked={value!}
    checked={value!}
    onChange={({ currentTarget }) => onChange(currentTarget.checked)}
  />
);

/** Returns the validation message for a number, or an empty string if the number is valid. */
function faultOf({ value, bounds }: Props<number>, format: (value: number) => string): string {
  const { min, max } = bounds!;
  const isValid = value === null || (Number.isInteger(value) && value >= min && value <= max);
  if (isValid) return '';
  return value < min || value > max ? `Enter ${format(min)} to ${format(max)}.` : 'Enter a whole number.';
}

const Whole = (props: Props<number>) => <Amount {...props} fault={faultOf(props, count)} />;

const Amount = ({ label, value, required = false, fault, onChange }: Props<number> & { readonly fault: string }) => (
  <input
    {...NUMBER_FIELD}
    ref={(input) => input?.setCustomValidity(fault)}
    required={required}
    placeholder={required ? '' : 'none'}
    aria-label={label}
    defaultValue={value ?? ''}
    // Shows the error for a value such as `abc` at once. `onInput` turns `abc` into null, so if the setting was already
    // null, the form would see no edit.
    onChange={({ currentTarget }) => currentTarget.validity.patternMismatch && currentTarget.reportValidity()}
    onInput={({ currentTarget: { value, validity } }) =>
      onChange(value === '' || validity.patternMismatch ? null : Number(value))
    }
  />
);

const TIME_UNITS = { ms: 1, s: 1_000, min: 60_000, h: 3_600_000, d: 86_400_000 };
const SIZE_UNITS = { B: 1, KiB: 2 ** 10, MiB: 2 ** 20, GiB: 2 ** 30 };

const Duration = (props: Props<number>) => (
  <Quantity {...props} units={TIME_UNITS} usual={TIME_UNITS.s} format={duration} />
);
const Bytes = (props: Props<number>) => <Quantity {...props} units={SIZE_UNITS} usual={SIZE_UNITS.MiB} format={size} />;

interface Units {
  readonly units: Readonly<Record<string, number>>;
  /** The unit of an empty field. */
  readonly usual: number;
  readonly format: (value: number) => string;
}

/** A number with a choice of units. */
function Quantity(props: Props<number> & Units) {
  const { label, value, required = false, onChange, units, usual } = props;
  const [typed, setTyped] = useState(() => {
    const unit = value ? Object.values(units).findLast((unit) => value % unit === 0)! : usual;
    return { amount: value === null ? null : value / unit, unit };
  });
  const change = (next: typeof typed): void => {
    setTyped(next);
    onChange(next.amount === null ? null : Math.round(next.amount * next.unit));
  };
  return (
    <span class="joined">
      <Amount
        label={label}
        required={required}
        fault={faultOf(props, props.format)}
        value={typed.amount}
        onChange={(amount) => change({ ...typed, amount })}
      />
      <select
        aria-label={`Unit of ${label}`}
        value={typed.unit}
        onChange={({ currentTarget }) => change({ ...typed, unit: Number(currentTarget.value) })}
      >
        {Object.entries(units).map(([name, unit]) => (
          <option key={name} value={unit}>
            {name}
          </option>
        ))}
      </select>
    </span>
  );
}

function Rate({ label, value, onChange }: Props<RateSettings>) {
  const [typed, setTyped] = useState<Record<keyof RateSettings, number | null>>(
    value ?? { tasks: null, perMs: 1_000, burst: 1 },
  );
  const change = (field: keyof RateSettings) => (number: number | null) => {
    const next = { ...typed, [field]: number };
    setTyped(next);
    onChange(next.tasks === null ? null : { tasks: next.tasks, perMs: next.perMs ?? 1_000, burst: next.burst ?? 1 });
  };
  return (
    <>
      <Whole label={label} value={typed.tasks} bounds={RATE_BOUNDS.tasks} onChange={change('tasks')} /> per
      <Duration
        label={`Period of ${label}`}
        required={typed.tasks !== null}
        value={typed.perMs}
        bounds={RATE_BOUNDS.perMs}
        onChange={change('perMs')}
      />{' '}
      burst
      <Whole
        label={`Burst of ${label}`}
        required={typed.tasks !== null}
        value={typed.burst}
        bounds={RATE_BOUNDS.burst}
        onChange={change('burst')}
      />
    </>
  );
}

function Time({ label, value, onChange }: Props<number>) {
  const local =
    value === null ? '' : new Date(value - new Date(value).getTimezoneOffset() * 60_000).toISOString().slice(0, 16);
  return (
    <input
      type="datetime-local"
      aria-label={label}
      defaultValue={local}
      onInput={({ currentTarget }) => onChange(currentTarget.value === '' ? null : Date.parse(currentTarget.value))}
    />
  );
}

const Bands = ({ label, value, onChange }: Props<readonly number[]>) => (
  <input
    pattern=" *-?\d+([, ]+-?\d+)* *"
    title="Whole numbers, such as 1, 101, 1001"
    placeholder="none"
    aria-label={label}
    defaultValue={value?.join(', ') ?? ''}
    onInput={({ currentTarget }) => onChange(currentTarget.value.match(/-?\d+/g)?.map(Number) ?? null)}
  />
);

export function readable(name: SettingName, value: Value): string {
  const type = typeOf(name);
  if (value === null) return name === 'dedupWindowMs' ? 'for ever' : 'none';
  if (type === 'boolean') return value ? 'on' : 'off';
  if (type === 'time') return new Date(value as number).toLocaleString();
  if (type === 'bands') return (value as readonly number[]).join(', ');
  if (type !== 'rate') return { duration, count, bytes: size }[type](value as number);
  const { tasks, perMs, burst } = value as RateSettings;
  return `${count(tasks)} per ${duration(perMs)}, burst ${count(burst)}`;
}
