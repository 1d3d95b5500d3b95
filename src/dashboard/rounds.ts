/**
 * In a round, the polls of a page send their calls together, and show their answers together. So a table does not lag
 * behind the figures above it. No round starts while the tab is hidden.
 */

/** The pause between two rounds, before jitter. */
const ROUND_MS = 3_000;
/**
 * How long a round waits for its slowest answer. Later answers are shown as they arrive, so a hanging call blocks no
 * other.
 */
const PATIENCE_MS = 1_000;

/** Puts an answer on the page. */
export type Show = () => void;

interface Poll {
  /** The interval of the poll, rounded to whole rounds. With 0, the poll runs in every round. */
  readonly everyMs: number;
  /** Fetches the data, and never rejects. @param isUrgent whether the shown data are known to be outdated */
  load(isUrgent: boolean): Promise<Show>;
}

const polls = new Set<Poll>();
let timer: ReturnType<typeof setTimeout> | undefined;
let rounds = 0;

/** Registers a poll for the coming rounds. Returns a function that removes it. */
export function joinRounds(poll: Poll): () => void {
  polls.add(poll);
  if (timer === undefined) scheduleRound();
  return () => void polls.delete(poll);
}

const outdated = new Set<Poll>();

/** Runs a poll again, because the data changed during its call. Polls of the same round are repeated together. */
export function repeat(poll: Poll): void {
  if (outdated.add(poll).size > 1) return;
  void Promise.resolve().then(() => {
    runRound((one) => outdated.has(one), true);
    outdated.clear();
  });
}

function scheduleRound(): void {
  clearTimeout(timer);
  const next = (): void => {
    rounds++;
    runRound(({ everyMs }) => rounds % Math.max(1, Math.round(everyMs / ROUND_MS)) === 0, false);
  };
  timer = setTimeout(next, ROUND_MS * (0.8 + 0.4 * Math.random()));
}

function runRound(isDue: (poll: Poll) => boolean, isUrgent: boolean): void {
  if (document.hidden) return;
  scheduleRound();
  const answers = [...polls].filter(isDue).map((poll) => poll.load(isUrgent));
  const arrived: Show[] = [];
  let isOver = false;
  const end = (): void => {
    isOver = true;
    clearTimeout(patience);
    for (const show of arrived.splice(0)) show();
  };
  const patience = setTimeout(end, PATIENCE_MS);
  void Promise.all(
    answers.map(async (answer) => {
      const show = await answer;
      if (isOver) show();
      else arrived.push(show);
    }),
  ).then(end);
}

const readAll = (): void => runRound(() => true, true);
window.addEventListener('refresh', readAll);
document.addEventListener('visibilitychange', readAll);
// Switching tabs within a page loads a new table at once. Refreshes the rest of the page too, so that both agree.
window.addEventListener('hashchange', () => runRound(({ everyMs }) => everyMs === 0, false));
