/**
 * A prefix groups all topics whose names start with it. It holds their common settings and the sums of their counts. A topic has
 * one prefix for each slash in its name, and the prefix `*`: `crawl/example.org` is in `crawl/*` and in `*`.
 *
 * The sums change with each task, so reading them takes constant time for any number of topics. A prefix is resident while one
 * of its topics is. The store keeps only the number of completed tasks. Loading the topics restores the other sums.
 */
import assert from 'node:assert';
import type { TopicCounts } from '../../api/queue.ts';
import { PREFIX_DEPTH } from '../../core/bounds.ts';
import { shardOf } from '../../core/message-keys.ts';
import { DEFAULT_SETTINGS, FALLBACK_SETTINGS, parseSettings, type TopicSettings } from '../../core/settings.ts';
import type { KeyOf, PrefixCountRow, PrefixRow } from '../../storage/tables.ts';

/** The settings that were set on one topic or prefix. They override the inherited settings. */
export class SettingsLayer {
  readonly own: Partial<TopicSettings>;
  #inherited: TopicSettings | null = null;
  #merged = DEFAULT_SETTINGS;

  constructor(json: string) {
    this.own = parseSettings(json) ?? FALLBACK_SETTINGS;
  }

  /** Merges the layer over inherited settings. The result is cached until those change. */
  over(inherited: TopicSettings): TopicSettings {
    if (this.#inherited !== inherited) this.#merged = { ...inherited, ...this.own };
    this.#inherited = inherited;
    return this.#merged;
  }
}

/** A prefix's row, with its settings parsed. */
interface PrefixConfig {
  readonly version: number;
  readonly generation: number;
  readonly layer: SettingsLayer;
}

export const COUNT_NAMES = ['ready', 'delayed', 'leased', 'dead'] as const;

/** Equals `counts[name] += amount`. With a variable name, V8 would search for the property on each call. */
export function addToCount<N extends keyof TopicCounts>(counts: Record<N, number>, name: N, amount: number): void {
  const all = counts as Record<keyof TopicCounts, number>;
  if (name === 'ready') all.ready += amount;
  else if (name === 'leased') all.leased += amount;
  else if (name === 'delayed') all.delayed += amount;
  else all.dead += amount;
}

/** One prefix within one shard. */
export class Prefix {
  readonly table = 'prefixCount';
  readonly key: KeyOf<'prefixCount'>;
  /** The next shorter prefix. Null: this is `Prefixes.all`. */
  parent: Prefix | null = null;
  /** Null: the prefix was never configured or purged. */
  config: PrefixConfig | null = null;
  /** Whether the shard has gone to another server since this object was loaded. */
  isHandedOver = false;
  /** The number of resident topics in the prefix. */
  topics = 0;
  /** Whether the running decision has changed the count of completed tasks. `State` owns this field. */
  isInDecision = false;
  readonly ready: number = 0;
  readonly delayed: number = 0;
  readonly leased: number = 0;
  readonly dead: number = 0;
  #version = 0;
  #done = 0;
  /** The generation (see `generation`) in which `#done` was counted. */
  #doneGeneration = 0;

  constructor(key: KeyOf<'prefixCount'>, row: PrefixCountRow | null) {
    this.key = key;
    if (row !== null) this.restore(row);
  }

  /** Sets the stored count from a row, for a load or a rollback. */
  restore({ version, done, generation }: PrefixCountRow): void {
    this.#version = version;
    this.#done = done;
    this.#doneGeneration = generation;
  }

  toRow(): PrefixCountRow {
    const { prefix, shard } = this.key;
    return { prefix, shard, version: this.#version, done: this.#done, generation: this.#doneGeneration };
  }

  /** Raises the version, and returns the row for a commit. */
  nextRow(): PrefixCountRow {
    this.#version++;
    return this.toRow();
  }

  /** The number of tasks that workers have completed in the current generation. */
  get done(): number {
    return this.#doneGeneration === this.generation ? this.#done : 0;
  }

  /** Counts a completed task. Call it only through `State.countCompleted`, which records the undo entry. */
  countCompleted(): void {
    this.#done = this.done + 1;
    this.#doneGeneration = this.generation;
  }

  /** Adds to a sum of this prefix and of all shorter ones. Inside a decision, the caller must record the undo entry. */
  add(name: keyof TopicCounts, amount: number): void {
    addToCount(this, name, amount);
    this.parent?.add(name, amount);
  }

  /** The number of purges that have freed the message ids of this prefix, including purges of shorter ones. */
  get generation(): number {
    return (this.config?.generation ?? 0) + (this.parent?.generation ?? 0);
  }

  get isDrained(): boolean {
    return this.ready + this.delayed + this.leased === 0;
  }

  get settings(): TopicSettings {
    const inherited = this.parent === null ? DEFAULT_SETTINGS : this.parent.settings;
    return this.config === null ? inherited : this.config.layer.over(inherited);
  }
}

/** The estimated memory of a prefix and of its settings, assuming long names. */
const BYTES = { prefix: 700, config: 1_500 };

/** The resident prefixes, and the settings of all prefixes. */
export class Prefixes {
  /** The root above all shards. It has the sums of the whole server. */
  readonly all = new Prefix({ prefix: '', shard: 0 }, null);
  /** For each shard, its resident prefixes by name. */
  readonly #shards: Map<string, Prefix>[];
  readonly #configs = new Map<string, PrefixConfig>();
  #size = 0;

  constructor(shards: number) {
    this.#shards = Array.from({ length: shards }, () => new Map());
  }

  /** The estimated memory of all prefixes and their settings. */
  get bytes(): number {
    return this.#size * BYTES.prefix + this.#configs.size * BYTES.config;
  }

  /** The estimated memory of the settings of some prefixes. */
  configBytesOf(isCounted: (prefix: string) => boolean): number {
    let count = 0;
    for (const prefix of this.#configs.keys()) count += Number(isCounted(prefix));
    return count * BYTES.config;
  }

  hasConfig(prefix: string): boolean {
    return this.#configs.has(prefix);
  }

  find({ prefix, shard }: KeyOf<'prefixCount'>): Prefix | undefined {
    return this.#shards[shard]?.get(prefix);
  }

  /** Returns the prefixes of a topic that are not resident. */
  missing(topic: string): readonly KeyOf<'prefixCount'>[] {
    return this.#keysOf(topic).filter((key) => this.find(key) === undefined);
  }

  /** Returns the key of a prefix in each shard. */
  in(prefix: string): readonly KeyOf<'prefixCount'>[] {
    return this.#shards.map((_, shard) => ({ prefix, shard }));
  }

  /** Makes a prefix resident with its stored row, unless it is resident already. */
  adopt(key: KeyOf<'prefixCount'>, row: PrefixCountRow | null): void {
    if (this.find(key) !== undefined) return;
    const prefix = new Prefix(key, row);
    prefix.config = this.#configs.get(key.prefix) ?? null;
    this.#shards[key.shard]?.set(key.prefix, prefix);
    this.#size++;
  }

  /** Registers a loaded topic with its prefixes, which must be resident. @returns the longest of them */
  addTopic(topic: string): Prefix {
    let longest = this.all;
    for (const key of this.#keysOf(topic)) {
      const prefix = this.find(key);
      assert(prefix !== undefined, 'a topic was loaded before its prefixes');
      prefix.parent = longest;
      prefix.topics++;
      longest = prefix;
    }
    return longest;
  }

  /** Unregisters an evicted topic, and evicts the prefixes that have no other resident topic. */
  removeTopic(longest: Prefix): void {
    if (longest.isHandedOver) return;
    for (let prefix = longest; prefix.parent !== null; prefix = prefix.parent) {
      if (--prefix.topics === 0 && this.#shards[prefix.key.shard]?.delete(prefix.key.prefix)) this.#size--;
    }
  }

  /** Evicts all prefixes of lost shards, and subtracts their sums from the server's. */
  handOver(isLost: (shard: number) => boolean): void {
    for (const [shard, prefixes] of this.#shards.entries()) {
      if (!isLost(shard)) continue;
      for (const name of COUNT_NAMES) this.all.add(name, -(prefixes.get('*')?.[name] ?? 0));
      for (const prefix of prefixes.values()) prefix.isHandedOver = true;
      this.#size -= prefixes.size;
      prefixes.clear();
    }
  }

  /** The settings in force for a prefix, resident or not. */
  settingsOf(prefix: string): TopicSettings {
    const layers = prefixesOf(prefix.slice(0, -1)).map((name) => this.#configs.get(name)?.layer);
    return layers.reduce((inherited, layer) => layer?.over(inherited) ?? inherited, DEFAULT_SETTINGS);
  }

  /** The settings that were set on the prefix itself. */
  ownOf(prefix: string): Partial<TopicSettings> {
    return this.#configs.get(prefix)?.layer.own ?? {};
  }

  /** The number of purges of exactly this prefix that have freed its message ids. */
  generationOf(prefix: string): number {
    return this.#configs.get(prefix)?.generation ?? 0;
  }

  /** Applies the row of a prefix in all shards. @param row null: the prefix has no row */
  configure(name: string, row: PrefixRow | null): void {
    const config = row === null ? null : { ...row, layer: new SettingsLayer(row.settings) };
    if (config === null) this.#configs.delete(name);
    else this.#configs.set(name, config);
    for (const prefixes of this.#shards) {
      const prefix = prefixes.get(name);
      if (prefix !== undefined) prefix.config = config;
    }
  }

  /** Whether a row is newer than the row that was last applied. */
  isNewer({ prefix, version }: PrefixRow): boolean {
    return version > (this.#configs.get(prefix)?.version ?? 0);
  }

  /** Maps each setting that a topic or prefix inherits to the longest prefix that sets it. */
  sourcesOf(name: string): Record<string, string> {
    const sources: Record<string, string> = {};
    for (const prefix of prefixesOf(name))
      for (const setting of Object.keys(this.ownOf(prefix))) sources[setting] = prefix;
    return sources;
  }

  #keysOf(topic: string): readonly KeyOf<'prefixCount'>[] {
    const shard = shardOf(topic, this.#shards.length);
    return prefixesOf(topic).map((prefix) => ({ prefix, shard }));
  }
}

/** Returns the prefixes of a name up to `PREFIX_DEPTH` slashes, the shortest first: `*`, `crawl/*`. */
export function prefixesOf(name: string): readonly string[] {
  const prefixes = ['*'];
  for (let at = name.indexOf('/'); at >= 0 && prefixes.length <= PREFIX_DEPTH; at = name.indexOf('/', at + 1))
    prefixes.push(`${name.slice(0, at + 1)}*`);
  return prefixes;
}
