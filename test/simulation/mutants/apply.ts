/** Applies a mutant's edits to the source files. An edit still finds its snippet if that has moved to another file. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Edit, Mutant } from './define.ts';

/** The text of each source file, by its path from the top of the repository. */
export type Sources = ReadonlyMap<string, string>;

interface Match {
  readonly file: string;
  readonly at: number;
  readonly length: number;
}

const TOKEN = /[A-Za-z_$][\w$]*|\d[\w.]*|\S/g;

export function readSources(root: string): Sources {
  const files = readdirSync(join(root, 'src'), { recursive: true, encoding: 'utf8' }).filter((file) =>
    file.endsWith('.ts'),
  );
  return new Map(files.map((file) => [join('src', file), readFileSync(join(root, 'src', file), 'utf8')]));
}

/** Finds a snippet, ignoring white space. @throws unless it occurs exactly once */
function locate(all: Sources, { file, find }: Edit): Match {
  const sources = file === undefined ? all : new Map([[file, all.get(file) ?? '']]);
  const tokens = find.match(TOKEN)!.map((token) => RegExp.escape(token));
  const pattern = new RegExp(tokens.join('\\s*'), 'g');
  const matches = [...sources].flatMap(([file, text]) =>
    [...text.matchAll(pattern)].map((match) => ({ file, at: match.index, length: match[0].length })),
  );
  if (matches.length !== 1) throw new Error(`src has ${matches.length} matches for: ${find}`);
  return matches[0]!;
}

/** Returns the files that a mutant changes, with their new text. */
export function mutate(sources: Sources, { name, edits }: Mutant): Sources {
  const changed = new Map<string, string>();
  for (const edit of edits) {
    try {
      const current = new Map([...sources, ...changed]);
      const { file, at, length } = locate(current, edit);
      changed.set(file, current.get(file)!.slice(0, at) + edit.replace + current.get(file)!.slice(at + length));
    } catch (error) {
      throw new Error(`${name}: ${(error as Error).message}`);
    }
  }
  return changed;
}

/** Returns an error message for each mutant that no longer applies. */
export function misfits(root: string, mutants: readonly Mutant[]): readonly string[] {
  const sources = readSources(root);
  return mutants.flatMap((mutant) => {
    try {
      mutate(sources, mutant);
      return [];
    } catch (error) {
      return [(error as Error).message];
    }
  });
}
