/** The reference of the command line: the help of each command, under the headings of `ebbmark --help`. */
import type { Command } from 'commander';
import { createProgram } from '../../../src/cli/command-tree.ts';
import { COMMAND_SETTINGS, SETTINGS } from '../../../src/cli/config/server-settings.ts';

/** The page explains these flags once, and not for each command. */
const SHARED_FLAGS: ReadonlySet<string> = new Set(COMMAND_SETTINGS.map((name) => `--${SETTINGS[name].flag}`));

export function cliReference(): string {
  const { commands } = createProgram({});
  const groups = new Set(commands.map((command) => command.helpGroup()));
  const sections = [...groups].flatMap((group) => [
    `## ${group.replace(/:$/, '')}`,
    ...commands.filter((command) => command.helpGroup() === group).flatMap((one) => sectionsOf(one, 'ebbmark')),
  ]);
  return sections.join('\n\n');
}

function sectionsOf(command: Command, parent: string): readonly string[] {
  const name = `${parent} ${command.name()}`;
  if (command.commands.length > 0) return command.commands.flatMap((one) => sectionsOf(one, name));
  if (command.options.some(({ long }) => long === '--url')) {
    for (const option of command.options) if (SHARED_FLAGS.has(option.long ?? '')) option.hideHelp();
  }
  let help = '';
  const writeOut = (text: string): void => {
    help += text;
  };
  command.configureOutput({ writeOut, getOutHelpWidth: () => 100, getOutHasColors: () => false }).outputHelp();
  return [`### ${name}`, `\`\`\`text\n${help.trim()}\n\`\`\``];
}
