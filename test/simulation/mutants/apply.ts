/** Applies a mutant's text edits to source files. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Edit, Mutant } from './mutants.ts';

/** Finds all occurrences of a snippet, ignoring differences in white space. */
function occurrences(text: string, find: string): readonly { readonly at: number; readonly length: number }[] {
  const words = find.trim().split(/\s+/);
  const pattern = words.map((word) => word.replace(/[.*+?^${}()|[\]\\]/g, '\\$&')).join('\\s+');
  return [...text.matchAll(new RegExp(pattern, 'g'))].map((match) => ({ at: match.index, length: match[0].length }));
}

/** Applies one edit. Throws unless the snippet occurs exactly once. */
function edited(text: string, { file, find, replace }: Edit): string {
  const found = occurrences(text, find);
  if (found.length !== 1) throw new Error(`${file} has ${found.length} matches for: ${find}`);
  const { at, length } = found[0]!;
  return text.slice(0, at) + replace + text.slice(at + length);
}

/** Returns the mutated text of each file, by path. Writes nothing. */
export function mutated(root: string, { name, edits }: Mutant): ReadonlyMap<string, string> {
  const files = new Map<string, string>();
  for (const edit of edits) {
    const text = files.get(edit.file) ?? readFileSync(join(root, edit.file), 'utf8');
    try {
      files.set(edit.file, edited(text, edit));
    } catch (error) {
      throw new Error(`${name}: ${(error as Error).message}`);
    }
  }
  return files;
}

/** Returns an error message for each mutant that no longer applies. */
export function misfits(root: string, mutants: readonly Mutant[]): readonly string[] {
  return mutants.flatMap((mutant) => {
    try {
      mutated(root, mutant);
      return [];
    } catch (error) {
      return [(error as Error).message];
    }
  });
}

/** Writes a mutant into a copy of the tree. */
export function apply(root: string, mutant: Mutant): void {
  for (const [file, text] of mutated(root, mutant)) writeFileSync(join(root, file), text);
}
