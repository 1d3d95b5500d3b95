/**
 * A prefix groups all topics whose names start with it. It holds their common settings and the sums of their counts. A
 * topic has the prefix `*`, and one for each of its first `PREFIX_DEPTH` slashes: `crawl/a` is in `*` and `crawl/*`.
 *
 * The sums change with each task, and are stored in the same commit. So reading them takes constant time for any number
 * of topics. A prefix is resident while one of its topics is. The *root* of a shard is its prefix `*`, which is never
 * evicted.
 */
import type { TopicCounts } from '../../api/queue.ts';
import { PREFIX_DEPTH } from '../../core/bounds.ts';
import { shardOf } from '../../core/message-keys.ts';
import { DEFAULT_SETTINGS, FALLBACK_SETTINGS, parseSettings, type TopicSettings } from '../../core/settings.ts';
import type { KeyOf, PrefixCountRow, PrefixRow } from '../../storage/tables.ts';
import { FREE_SLOT, PREFIXES_VERSION, PrefixSlots } from './prefix-slots.ts';

/** The estimated memory of one `Prefix` object, and of one `PrefixConfig`. Both numbers assume long names. */
const BYTES = { prefix: 700, config: 1_500 };

/** The settings that were set on one topic or prefix. They override the inherited settings. */
export class SettingsLayer {
  readonly own: Partial<TopicSettings>;
  #inherited: TopicSettings | null = null;
  #merged = DEFAULT_SETTINGS;

  constructor(json: string) {
    this.own = parseSettings(json) ?? FALLBACK_SETTINGS;
  }

  /** Returns the inherited settings, overridden by `own`. The result is cached until `inherited` changes. */
  over(inherited: TopicSettings): TopicSettings {
    if (this.#inherited !== inherited) this.#merged = { ...inherited, ...this.own };
    this.#inherited = inherited;
    return this.#merged;
  }
}

/** A prefix's row, with its settings parsed. */
interface PrefixConfig {
  readonly row: PrefixRow;
  readonly layer: SettingsLayer;
}

/** The counts of the tasks below a prefix, and the number of its active topics. */
export type Sums = TopicCounts & { readonly topics: number };

/** Adds up the sums of one prefix in several shards. */
export function sumOfShards(parts: readonly (Sums | null | undefined)[]): Sums {
  const sum = (name: keyof Sums): number => parts.reduce((total, part) => total + (part?.[name] ?? 0), 0);
  return {
    topics: sum('topics'),
    ready: sum('ready'),
    delayed: sum('delayed'),
    leased: sum('leased'),
    dead: sum('dead'),
  };
}

/** One prefix within one shard. */
export class Prefix {
  readonly table = 'prefixCount';
  readonly key: KeyOf<'prefixCount'>;
  readonly #wasLoaded: boolean;
  /** The next shorter prefix. Null: this is a root. */
  parent: Prefix | null = null;
  /** Null: the prefix has no row in the table `prefix`. */
  config: PrefixConfig | null = null;
  /** Whether the shard has gone to another server since this object was loaded. */
  isHandedOver = false;
  /** The number of resident topics in the prefix. */
  residents = 0;
  /**
   * How many topics and prefixes directly below this prefix are pinned (cannot be evicted). If there are any, this
   * prefix is pinned too.
   */
  pins = 0;
  /** Whether the running decision has changed the row. `State` owns this field. */
  isInDecision = false;

  // The columns of the row. `PrefixCountRow` explains them, and `State` makes them writable.
  readonly topics: number = 0;
  readonly ready: number = 0;
  readonly delayed: number = 0;
  readonly leased: number = 0;
  readonly dead: number = 0;
  readonly lanes: number = 0;
  readonly timersFrom: number | null = null;
  readonly timersFromTopic: string | null = null;
  #version = 0;
  #done = 0;
  /** The generation in which `#done` was counted. Once a purge has raised `generation` above it, `done` returns 0. */
  #doneGeneration = 0;

  constructor(key: KeyOf<'prefixCount'>, row: PrefixCountRow | null) {
    this.key = key;
    this.#wasLoaded = row !== null;
    if (row !== null) this.restore(row);
  }

  /** Sets all columns from a row, for a load or a rollback. */
  restore({ prefix: _name, shard: _shard, version, done, generation, ...columns }: PrefixCountRow): void {
    Object.assign(this, columns);
    this.#version = version;
    this.#done = done;
    this.#doneGeneration = generation;
  }

  toRow(): PrefixCountRow {
    return {
      prefix: this.key.prefix,
      shard: this.key.shard,
      version: this.#version,
      topics: this.topics,
      ready: this.ready,
      delayed: this.delayed,
      leased: this.leased,
      dead: this.dead,
      done: this.#done,
      generation: this.#doneGeneration,
      lanes: this.lanes,
      timersFrom: this.timersFrom,
      timersFromTopic: this.timersFromTopic,
    };
  }

  /** Raises the version, and returns the row for a commit. */
  nextRow(): PrefixCountRow {
    this.#version++;
    return this.toRow();
  }

  /** Whether no commit has written the row yet. See `Log.isNew`. */
  get isNew(): boolean {
    return !this.#wasLoaded && this.#version === 0;
  }

  get root(): Prefix {
    return this.parent?.root ?? this;
  }

  /** The estimated memory of this prefix and of all shorter ones, apart from the root. */
  get chainBytes(): number {
    return this.parent === null ? 0 : BYTES.prefix + this.parent.chainBytes;
  }

  /** The number of tasks that workers have completed in the current generation. */
  get done(): number {
    return this.#doneGeneration === this.generation ? this.#done : 0;
  }

  /**
   * Counts a completed task in this prefix and in all shorter ones. Call it only on the result of `State.editPrefixes`.
   */
  countCompleted(): void {
    this.#done = this.done + 1;
    this.#doneGeneration = this.generation;
    this.parent?.countCompleted();
  }

  /** Adds to a sum of this prefix and of all shorter ones. Call it only on the result of `State.editPrefixes`. */
  add(name: keyof Sums, amount: number): void {
    (this as Record<keyof Sums, number>)[name] += amount;
    this.parent?.add(name, amount);
  }

  /** The number of purges that have freed the message ids of this prefix, including purges of shorter ones. */
  get generation(): number {
    return (this.config?.row.generation ?? 0) + (this.parent?.generation ?? 0);
  }

  get isDrained(): boolean {
    return this.ready + this.delayed + this.leased === 0;
  }

  get settings(): TopicSettings {
    const inherited = this.parent === null ? DEFAULT_SETTINGS : this.parent.settings;
    return this.config === null ? inherited : this.config.layer.over(inherited);
  }
}

/** The resident prefixes, and the settings of all prefixes. */
export class Prefixes {
  /**
   * How many changes the table `prefix` had when `refreshPrefixes` last caught up with all of them. Null: no refresh
   * has caught up yet.
   */
  refreshedVersion: number | null = null;
  readonly slots = new PrefixSlots();
  /** For each shard, its resident prefixes by name. */
  readonly #shards: Map<string, Prefix>[];
  readonly #roots = new Map<number, Prefix>();
  readonly #configs = new Map<string, PrefixConfig>();
  #size = 0;
  #pinned = 0;

  constructor(shards: number) {
    this.#shards = Array.from({ length: shards }, () => new Map());
  }

  /** The sums of all shards of this server. */
  get sums(): Sums {
    return sumOfShards([...this.#roots.values()]);
  }

  /**
   * The lanes that this server's shards have ever used, as a bit set. A lane is a section of the active index (see
   * `storage/indexes.ts`).
   */
  get lanes(): number {
    let lanes = 0;
    for (const root of this.#roots.values()) lanes |= root.lanes;
    return lanes;
  }

  rootOf(shard: number): Prefix | undefined {
    return this.#roots.get(shard);
  }

  /** The estimated memory of the resident prefixes, apart from the roots. */
  get bytes(): number {
    return (this.#size - this.#roots.size) * BYTES.prefix;
  }

  /** The part of `bytes` that pinned topics keep resident. */
  get pinnedBytes(): number {
    return this.#pinned * BYTES.prefix;
  }

  /** The estimated memory of the settings of all prefixes. */
  get configBytes(): number {
    return this.#configs.size * BYTES.config;
  }

  /** The estimated memory of the settings of the prefixes that `isCounted` accepts. */
  configBytesOf(isCounted: (prefix: string) => boolean): number {
    let count = 0;
    for (const prefix of this.#configs.keys()) count += Number(isCounted(prefix));
    return count * BYTES.config;
  }

  /** The row with the settings of a prefix. Null: it has none. */
  rowOf(prefix: string): PrefixRow | null {
    return this.#configs.get(prefix)?.row ?? null;
  }

  /**
   * Returns a prefix's row if it is empty (no settings, `generation` 0), otherwise null. The prefix cleaner frees such
   * rows for reuse.
   */
  emptyRowOf(prefix: string): PrefixRow | null {
    const row = this.rowOf(prefix);
    return row?.settings === FREE_SLOT.settings && row.generation === 0 ? row : null;
  }

  find({ prefix, shard }: KeyOf<'prefixCount'>): Prefix | undefined {
    return this.#shards[shard]?.get(prefix);
  }

  /** Returns the keys of a topic's prefixes, the shortest first. */
  keysOf(topic: string): readonly KeyOf<'prefixCount'>[] {
    const shard = shardOf(topic, this.#shards.length);
    return prefixesOf(topic).map((prefix) => ({ prefix, shard }));
  }

  /** Returns the key of a prefix in each shard. */
  in(prefix: string): readonly KeyOf<'prefixCount'>[] {
    return this.#shards.map((_, shard) => ({ prefix, shard }));
  }

  /** Makes a prefix resident with its stored row, unless it is resident already. */
  adopt(key: KeyOf<'prefixCount'>, row: PrefixCountRow | null): Prefix {
    const known = this.find(key);
    if (known !== undefined) return known;
    const prefix = new Prefix(key, row);
    prefix.config = this.#configs.get(key.prefix) ?? null;
    this.#shards[key.shard]?.set(key.prefix, prefix);
    if (key.prefix === '*') this.#roots.set(key.shard, prefix);
    this.#size++;
    return prefix;
  }

  /** Registers a loaded topic with its prefixes, and makes them resident. @returns the longest of them */
  addTopic(topic: string, rowOf: (key: KeyOf<'prefixCount'>) => PrefixCountRow | null): Prefix {
    let longest: Prefix | null = null;
    for (const key of this.keysOf(topic)) {
      const prefix = this.find(key) ?? this.adopt(key, rowOf(key));
      prefix.parent = longest;
      prefix.residents++;
      longest = prefix;
    }
    return longest!;
  }

  /** Unregisters an evicted topic, and evicts the prefixes that have no other resident topic. */
  removeTopic(longest: Prefix): void {
    if (longest.isHandedOver) return;
    for (let prefix = longest; prefix.parent !== null; prefix = prefix.parent) {
      if (--prefix.residents === 0 && this.#shards[prefix.key.shard]?.delete(prefix.key.prefix)) this.#size--;
    }
  }

  /** Records that a topic cannot be evicted, and so neither can its prefixes. */
  pin(longest: Prefix): void {
    for (let prefix = longest; prefix.parent !== null && ++prefix.pins === 1; prefix = prefix.parent) this.#pinned++;
  }

  unpin(longest: Prefix): void {
    for (let prefix = longest; prefix.parent !== null && --prefix.pins === 0; prefix = prefix.parent) this.#pinned--;
  }

  /** Evicts all prefixes of the shards that have gone to another server. */
  handOver(isLost: (shard: number) => boolean): void {
    for (const [shard, prefixes] of this.#shards.entries()) {
      if (!isLost(shard)) continue;
      this.#roots.delete(shard);
      for (const prefix of prefixes.values()) prefix.isHandedOver = true;
      this.#size -= prefixes.size;
      prefixes.clear();
    }
  }

  /** Returns the settings in force for a prefix, including inherited ones. The prefix need not be resident. */
  settingsOf(prefix: string): TopicSettings {
    const layers = prefixesOf(prefix.slice(0, -1)).map((name) => this.#configs.get(name)?.layer);
    return layers.reduce((inherited, layer) => layer?.over(inherited) ?? inherited, DEFAULT_SETTINGS);
  }

  /** Returns the settings that a topic or prefix would have without its own. */
  inheritedBy(name: string): TopicSettings {
    const parent = prefixesOf(name).findLast((prefix) => prefix !== name);
    return parent === undefined ? DEFAULT_SETTINGS : this.settingsOf(parent);
  }

  /** The shortest prefix that pauses a topic. Null: none does. */
  pausedPrefixOf(topic: string): string | null {
    return this.#configs.size === 0 ? null : (prefixesOf(topic).find((prefix) => this.ownOf(prefix).paused) ?? null);
  }

  /** The settings that were set on the prefix itself. */
  ownOf(prefix: string): Partial<TopicSettings> {
    return this.#configs.get(prefix)?.layer.own ?? {};
  }

  /** The number of purges of exactly this prefix that have freed its message ids. */
  generationOf(prefix: string): number {
    return this.rowOf(prefix)?.generation ?? 0;
  }

  /**
   * Returns a prefix's revision, which rises when its settings `ordered` or `retentionMs` change. After such a change,
   * the index entries of its topics must be corrected.
   */
  revisionOf(prefix: string): number {
    return this.rowOf(prefix)?.revision ?? 0;
  }

  /** The prefixes whose setting `ordered` or `retentionMs` has changed at least once (see `revisionOf`). */
  get revised(): readonly string[] {
    return [...this.#configs.keys()].filter((prefix) => this.revisionOf(prefix) > 0);
  }

  /**
   * Applies a row of the table `prefix` (a *slot*) to the prefix's settings in all shards.
   * @param row null: the slot has no row
   * @returns the prefixes whose settings may have changed
   */
  configure(slot: number, row: PrefixRow | null): readonly string[] {
    if (slot === PREFIXES_VERSION.slot) return [];
    const changes = new Map<string, PrefixRow | null>();
    const former = this.slots.get(slot);
    if (former !== undefined && this.rowOf(former.prefix) === former) changes.set(former.prefix, null);
    // Rows arrive in any order, so a prefix's old slot and its new slot may both name it. The new slot has the higher
    // `incarnation`, and wins.
    const isLatest = row !== null && row.incarnation >= (this.rowOf(row.prefix)?.incarnation ?? 0);
    if (isLatest && row.prefix !== FREE_SLOT.prefix) changes.set(row.prefix, row);
    this.slots.set(slot, row);
    for (const [name, latest] of changes) this.#setConfig(name, latest);
    return [...changes.keys()];
  }

  #setConfig(name: string, row: PrefixRow | null): void {
    const config = row === null ? null : { row, layer: new SettingsLayer(row.settings) };
    if (config === null) this.#configs.delete(name);
    else this.#configs.set(name, config);
    for (const prefixes of this.#shards) {
      const prefix = prefixes.get(name);
      if (prefix !== undefined) prefix.config = config;
    }
  }

  /** Returns, for each setting that a topic or prefix inherits, the prefix from which the value comes. */
  sourcesOf(name: string): Record<string, string> {
    const sources: Record<string, string> = {};
    for (const prefix of prefixesOf(name))
      for (const setting of Object.keys(this.ownOf(prefix))) sources[setting] = prefix;
    return sources;
  }
}

/** Returns the prefixes of a name up to `PREFIX_DEPTH` slashes, the shortest first: `*`, `crawl/*`. */
export function prefixesOf(name: string): readonly string[] {
  const prefixes = ['*'];
  for (let at = name.indexOf('/'); at >= 0 && prefixes.length <= PREFIX_DEPTH; at = name.indexOf('/', at + 1))
    prefixes.push(`${name.slice(0, at + 1)}*`);
  return prefixes;
}
