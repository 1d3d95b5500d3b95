/**
 * The unambiguous formats of times, intervals and money. PostgreSQL silently misreads many others: `03.04.2026` is in
 * March, `GMT+1` is west of Greenwich, `-1h30m` is minus half an hour, and `1,50` is 150 dollars.
 */

export interface Format {
  accepts(text: string): boolean;
  /** An example of an accepted text, for errors. */
  readonly example: string;
}

const whole = (pattern: string): RegExp => new RegExp(`^(?:${pattern})$`, 'i');

const MONTH = '(?:jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]*';
const WEEKDAY = '(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*';
const YEAR_FIRST = String.raw`\d{4}[-/.]\d\d?[-/.]\d\d?|\d{8}`;
const NAMED_MONTH = String.raw`(?:${WEEKDAY},? )?(?:\d\d?[ /-]${MONTH}[ /-]|${MONTH} \d\d?, ?|${MONTH} \d\d? )\d{4}`;
const YEAR_LAST = String.raw`\d\d?[-/.]\d\d?[-/.]\d{4}`;
/** A time zone: UTC, an offset, or a name such as `Europe/Berlin`. Abbreviations such as CST are too ambiguous. */
const ZONE = String.raw`z|utc|gmt|[+-]\d\d?(?::?\d\d){0,2}|[a-z]+/[a-z_/-]+|etc/gmt[+-]\d\d?`;
/** An optional AM/PM and zone. A space must separate them, or PostgreSQL reads `PM-07:00` as a zone named PM. */
const AFTER_CLOCK = `(?: ?[ap]m(?: (?:${ZONE}))?| ?(?:${ZONE}))?`;
const CLOCK = String.raw`(?:\d\d?:\d\d(?::\d\d(?:\.\d+)?)?|(?<=t)\d{6}(?:\.\d+)?)${AFTER_CLOCK}`;

const timeOf = (date: string): RegExp => whole(`(?:${date})(?:(?:[t:]|,? )${CLOCK}|z)?(?: bc)?|${CLOCK}|-?infinity`);
const TIME = timeOf(`${YEAR_FIRST}|${NAMED_MONTH}`);
const TIME_BY_DATE_STYLE = timeOf(YEAR_LAST);

const HOURS = 'h(?:rs?|ours?)?';
const UNIT = [
  'w(?:eeks?)?|d(?:ays?)?',
  HOURS,
  // Accepts a bare `m` only after hours or before seconds. Elsewhere, the sender could mean months.
  String.raw`min(?:ute)?s?|(?<=${HOURS} ?[\d.]+ ?)m|m(?= ?[\d.]+ ?s)`,
  's(?:ec(?:ond)?s?)?|[mu]s|(?:milli|micro)seconds?',
].join('|');
/**
 * One field of an interval, such as `3 days`. Years and months must be whole, because PostgreSQL rounds them. A clock
 * time must come last, because PostgreSQL drops the fractions of fields after it.
 */
const AMOUNT = String.raw`\d+ ?(?:y(?:rs?|ears?)?|mon(?:th)?s?)|\d+(?:\.\d+)? ?(?:${UNIT})|\d+:\d\d:\d\d(?:\.\d+)?$`;
const ISO_INTERVAL = /^P(?:-?\d+(?:[YM]|(?:\.\d+)?[WD]))*(?:T(?:-?\d+(?:\.\d+)?[HMS])+)?$/;
/** An interval. Each field after a negative one needs its own sign, because PostgreSQL applies a sign to one field. */
const INTERVAL = whole(String.raw`0|(?:\+?(?:${AMOUNT})(?:(?<=[a-z]) ?|$))*(?:[+-](?:${AMOUNT})(?: |$))*`);
/** An amount such as `$1,500.00`. A bare `1,500` is refused, because its comma could be a decimal comma. */
const MONEY = /^(?!-?\d+,\d+$)-?\$?-?(?:\d+|\d{1,3}(?:,\d{3})+)(?:\.\d+)?$/;
/** A bound in the text of a range or a multirange. */
const BOUND = /"([^"]*)"|[^\s"[\](){},][^"[\](){},]*/g;
/** The maximum length of a time, an interval or an amount. It bounds the running time of the regular expressions. */
const LONGEST = 100;

const format = (example: string, ...patterns: readonly RegExp[]): Format => ({
  example,
  accepts: (text) => text.length <= LONGEST && patterns.some((pattern) => pattern.test(text.trim())),
});

function rangeOf({ example, accepts }: Format): Format {
  const acceptsBounds = (text: string): boolean => {
    for (const [bound, unquoted] of text.matchAll(BOUND)) if (!accepts(unquoted ?? bound)) return false;
    return true;
  };
  return {
    example: `"[FROM,TO)" with bounds like ${example}`,
    accepts: (text) => text === 'empty' || acceptsBounds(text),
  };
}

/**
 * The formats, keyed by a type's output function, such as `date_out`. A domain shares that function with its base type,
 * so it gets the same format. A range has a key such as `range date_out`.
 * @param hasDateOrder whether the connection string sets `datestyle` to DMY or MDY
 */
export function formatsByOutput(hasDateOrder: boolean): ReadonlyMap<string, Format> {
  const time = hasDateOrder
    ? format('"2026-03-15T12:00:00+01:00"', TIME, TIME_BY_DATE_STYLE)
    : format('"2026-03-15T12:00:00+01:00" (for "15/03/2026", add ?options=-cdatestyle=DMY to the address)', TIME);
  const times = ['date', 'time', 'timetz', 'timestamp', 'timestamptz'].map((type) => [`${type}_out`, time] as const);
  return new Map([
    ...times,
    ...times.map(([output]) => [`range ${output}`, rangeOf(time)] as const),
    ['interval_out', format('"PT1H30M" or "-90 minutes"', ISO_INTERVAL, INTERVAL)],
    ['cash_out', format('"1234.50"', MONEY)],
  ]);
}
