/**
 * A folder stands for all topics below a prefix. It has their common settings, and the sums of their counts. A topic is in
 * one folder for each slash of its name, and in the folder of all topics: `crawl/example.org` is in `crawl/*` and in `*`.
 *
 * The sums change along with each task, so they can be read at once, also for a million topics. A folder is in memory while
 * one of its topics is. The store keeps only the number of completed tasks. All other counts come from the topics, when they
 * are loaded.
 */
import { PREFIX_DEPTH } from '../../core/bounds.ts';
import { shardOf } from '../../core/message.ts';
import { DEFAULT_SETTINGS, type TopicSettings } from '../../core/settings.ts';
import type { KeyOf, PrefixCountRow, PrefixRow } from '../../storage/tables.ts';

/** Settings of a topic or a prefix, over those of the prefix around it. */
export class SettingsLayer {
  readonly own: Partial<TopicSettings>;
  #under: TopicSettings | null = null;
  #all = DEFAULT_SETTINGS;

  constructor(text: string) {
    this.own = JSON.parse(text) as Partial<TopicSettings>;
  }

  over(under: TopicSettings): TopicSettings {
    if (this.#under !== under) this.#all = { ...under, ...this.own };
    this.#under = under;
    return this.#all;
  }
}

/** The settings of a prefix. */
interface Own {
  readonly version: number;
  readonly generation: number;
  readonly layer: SettingsLayer;
}

/** The topics of one shard that lie below a prefix. */
export class Prefix {
  readonly table = 'prefixCount';
  readonly key: KeyOf<'prefixCount'>;
  /** The next larger one; null: it has all topics of this server. */
  parent: Prefix | null = null;
  /** The settings of the prefix. Null: it has none. */
  own: Own | null = null;
  /** The row as the store has it; null: none. */
  stored: PrefixCountRow | null;
  /** Topics in memory. */
  topics = 0;
  ready = 0;
  delayed = 0;
  leased = 0;
  dead = 0;
  #done = 0;
  /** In which `#done` were counted. */
  #countedIn = 0;

  constructor(key: KeyOf<'prefixCount'>, row: PrefixCountRow | null) {
    this.key = key;
    this.stored = row;
    this.restore();
  }

  restore(): void {
    this.#done = this.stored?.done ?? 0;
    this.#countedIn = this.stored?.generation ?? 0;
  }

  /** There are few, so each keeps its row. */
  remember(): void {}

  committed(row: PrefixCountRow): void {
    this.stored = row;
  }

  toRow(): PrefixCountRow {
    return { ...this.key, version: (this.stored?.version ?? 0) + 1, done: this.#done, generation: this.#countedIn };
  }

  /** Tasks that workers have completed since the message ids were forgotten. */
  get done(): number {
    return this.#countedIn === this.generation ? this.#done : 0;
  }

  countDone(by: 1 | -1): void {
    this.#done = this.done + by;
    this.#countedIn = this.generation;
  }

  /** How often the message ids of its topics were forgotten. */
  get generation(): number {
    return (this.own?.generation ?? 0) + (this.parent?.generation ?? 0);
  }

  get isDrained(): boolean {
    return this.ready + this.delayed + this.leased === 0;
  }

  get settings(): TopicSettings {
    const under = this.parent === null ? DEFAULT_SETTINGS : this.parent.settings;
    return this.own === null ? under : this.own.layer.over(under);
  }
}

/** The memory of a folder and of the settings of a prefix, each with a long name. */
const BYTES = { folder: 700, settings: 1_500 };

export class Prefixes {
  /** All topics of this server. */
  readonly all = new Prefix({ prefix: '', shard: 0 }, null);
  readonly #shards: number;
  readonly #folders = new Map<string, Prefix>();
  readonly #own = new Map<string, Own>();

  constructor(shards: number) {
    this.#shards = shards;
  }

  /** About how much memory all folders and settings take. */
  get bytes(): number {
    return this.#folders.size * BYTES.folder + this.#own.size * BYTES.settings;
  }

  find({ prefix, shard }: KeyOf<'prefixCount'>): Prefix | undefined {
    return this.#folders.get(`${shard}/${prefix}`);
  }

  /** Folders around a topic that are not in memory. */
  missing(topic: string): readonly KeyOf<'prefixCount'>[] {
    return this.#around(topic).filter((key) => this.find(key) === undefined);
  }

  /** The folders around a topic, the largest first. */
  #around(topic: string): readonly KeyOf<'prefixCount'>[] {
    const shard = shardOf(topic, this.#shards);
    return prefixesOf(topic).map((prefix) => ({ prefix, shard }));
  }

  /** A prefix in each shard. */
  in(prefix: string): readonly KeyOf<'prefixCount'>[] {
    return Array.from({ length: this.#shards }, (_, shard) => ({ prefix, shard }));
  }

  adopt(key: KeyOf<'prefixCount'>, row: PrefixCountRow | null): void {
    const folder = new Prefix(key, row);
    folder.own = this.#own.get(key.prefix) ?? null;
    this.#folders.set(`${key.shard}/${key.prefix}`, folder);
  }

  /** A topic comes into memory, and all folders around it are there. @returns the smallest of them */
  enter(topic: string): Prefix {
    let inner = this.all;
    for (const key of this.#around(topic)) {
      const folder = this.find(key)!;
      folder.parent = inner;
      folder.topics++;
      inner = folder;
    }
    return inner;
  }

  leave(inner: Prefix): void {
    for (let folder = inner; folder.parent !== null; folder = folder.parent) {
      if (--folder.topics === 0) this.#folders.delete(`${folder.key.shard}/${folder.key.prefix}`);
    }
  }

  /** Forgets folders whose topics are still being read. They are read again then. */
  forgetEmpty(): void {
    for (const [name, { topics }] of this.#folders) if (topics === 0) this.#folders.delete(name);
  }

  /** Settings of a prefix, also if none of its topics is in memory. */
  settingsOf(prefix: string): TopicSettings {
    const layers = [...prefixesOf(prefix.slice(0, -1))].map((one) => this.#own.get(one)?.layer);
    return layers.reduce((under, layer) => layer?.over(under) ?? under, DEFAULT_SETTINGS);
  }

  /** A prefix's own settings. */
  ownOf(prefix: string): Partial<TopicSettings> {
    return this.#own.get(prefix)?.layer.own ?? {};
  }

  /** How often the message ids of a prefix itself were forgotten. */
  generationOf(prefix: string): number {
    return this.#own.get(prefix)?.generation ?? 0;
  }

  /** Takes the settings of a prefix over. @param row null: there are none any more */
  configure(prefix: string, row: PrefixRow | null): void {
    const own = row === null ? null : { ...row, layer: new SettingsLayer(row.settings) };
    if (own === null) this.#own.delete(prefix);
    else this.#own.set(prefix, own);
    for (const key of this.in(prefix)) {
      const folder = this.find(key);
      if (folder !== undefined) folder.own = own;
    }
  }

  /** Whether the settings of a row are newer than those that are known. */
  isNews({ prefix, version }: PrefixRow): boolean {
    return version > (this.#own.get(prefix)?.version ?? 0);
  }

  /** Which prefix each setting comes from that a prefix or a topic does not set itself. The closest one wins. */
  sourcesOf(name: string): Record<string, string> {
    const sources: Record<string, string> = {};
    for (const prefix of prefixesOf(name))
      for (const setting of Object.keys(this.ownOf(prefix))) sources[setting] = prefix;
    return sources;
  }
}

/** The prefixes of a name up to `PREFIX_DEPTH` slashes, the shortest first: `*`, `crawl/*`. */
export function prefixesOf(name: string): readonly string[] {
  const prefixes = ['*'];
  for (let at = name.indexOf('/'); at >= 0 && prefixes.length <= PREFIX_DEPTH; at = name.indexOf('/', at + 1))
    prefixes.push(`${name.slice(0, at + 1)}*`);
  return prefixes;
}
