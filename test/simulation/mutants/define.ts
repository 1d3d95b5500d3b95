import type { Profile, StoreKind } from '../scenario.ts';

/** Replaces one snippet of the code in `src`. */
export interface Edit {
  /** Limits the search to one file. Set it only if `find` occurs in several files. */
  readonly file?: string;
  /** The snippet to replace. It must occur exactly once, ignoring white space. */
  readonly find: string;
  readonly replace: string;
}

/** A small deliberate bug in the production code, which the simulator or a test must catch. See README.md. */
export interface Mutant {
  readonly name: string;
  /** Describes the bug. */
  readonly note: string;
  /** The simulator must catch the mutant within this many seeds of its store. */
  readonly seeds: number;
  /** Default: `sqlite`. */
  readonly store?: StoreKind;
  /** Restricts the seeds to one profile, if the bug needs that kind of fault. */
  readonly profile?: Profile;
  /** A test file that must fail instead, if the simulator rarely or never reaches the bug. */
  readonly test?: string;
  readonly edits: readonly Edit[];
}

/** Defines a mutant with one edit. `more.edits` are further edits. */
export const one = (name: string, note: string, find: string, replace: string, more: Partial<Mutant> = {}): Mutant => ({
  ...{ name, note, seeds: 200, ...more },
  edits: [{ find, replace }, ...(more.edits ?? [])],
});
