/** The README's chart, drawn from the table in docs/performance.md, so that both show the same figures. */
import { readPage } from '../support/markdown.ts';

export const CHART = 'docs/peers.svg';

/** The rows of the table that the chart shows. */
const LOADS = ['enqueue in batches', 'work off 2,000 topics'];
const LABEL_WIDTH = 200;
const PANEL_WIDTH = 275;
const LONGEST_BAR = 195;
const TOP = 50;
const ROW_HEIGHT = 26;

export function peersChart(): string {
  const section = readPage('docs/performance.md').split('\n## Beside other queues\n')[1]!.split('\n## ')[0]!;
  const rows = section.match(/^\|.*\|$/gm)!.map((row) => row.split('|').map((cell) => cell.replaceAll('*', '').trim()));
  const queues = rows[0]!.slice(2, -1);
  const baseline = (index: number): number => TOP + index * ROW_HEIGHT + 14;
  const panels = LOADS.flatMap((load, panel) => {
    const figures = rows.find((row) => row[1] === load)!.slice(2, -1);
    const rates = figures.map((figure) => Number(figure.replaceAll(',', '')));
    const x = LABEL_WIDTH + 10 + panel * PANEL_WIDTH;
    const bars = rates.flatMap((rate, index) => {
      const width = Math.round((LONGEST_BAR * rate) / Math.max(...rates));
      const fill = queues[index]!.startsWith('Ebbmark') ? '#0b7285' : '#b4bec9';
      return [
        `<rect x="${x}" y="${baseline(index) - 14}" width="${width}" height="18" rx="3" fill="${fill}"/>`,
        `<text x="${x + width + 6}" y="${baseline(index)}">${figures[index]}</text>`,
      ];
    });
    return [`<text x="${x}" y="32" font-weight="600">${load}</text>`, ...bars];
  });
  const height = baseline(queues.length);
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 760 ${height}" width="760" height="${height}" font-family="system-ui, sans-serif" font-size="13" fill="#16202b">`,
    `<rect width="760" height="${height}" rx="10" fill="#f6f8fa"/>`,
    `<text x="${LABEL_WIDTH}" y="32" text-anchor="end" fill="#596675">tasks a second</text>`,
    ...queues.map((name, index) => `<text x="${LABEL_WIDTH}" y="${baseline(index)}" text-anchor="end">${name}</text>`),
    ...panels,
    '</svg>\n',
  ].join('\n');
}
