import type { Report } from './simulate.ts';

type Counts = Record<string, number>;

/** The violations of one seed. */
export interface Broken {
  readonly seed: number;
  readonly profile: string;
  readonly violations: readonly string[];
}

/** The part of a report that a summary needs. It is small enough to send between processes. */
export interface Outcome extends Broken {
  readonly counts: Counts;
  readonly faults: Counts;
}

export function outcomeOf(report: Report): Outcome {
  const { seed, scenario, history, violations, storeCalls, steps, faults, restarts, lastedMs } = report;
  const work = { calls: history.calls.length, tasks: 0, deliveries: 0, acknowledged: 0 };
  for (const { kind, answer } of history.calls) {
    if (answer?.kind !== 'ok') continue;
    if (kind === 'enqueue' || kind === 'enqueueMany')
      work.tasks += (answer.value as readonly { deduplicated: boolean }[]).filter((one) => !one.deduplicated).length;
    if (kind === 'lease') work.deliveries += (answer.value as readonly unknown[]).length;
    if (kind === 'settle')
      work.acknowledged += (answer.value as { ack: readonly { ok: boolean }[] }).ack.filter(({ ok }) => ok).length;
  }
  const counts = { virtualHours: lastedMs / 3_600_000, ...work, storeCalls, steps, restarts };
  return { seed, profile: `${scenario.store}, ${scenario.profile}`, violations, counts, faults };
}

function addTo(totals: Counts, counts: Counts): void {
  for (const [name, count] of Object.entries(counts)) totals[name] = (totals[name] ?? 0) + count;
}

/** The totals of many simulations. */
export class Summary {
  seeds = 0;
  readonly broken: Broken[] = [];
  readonly #began = performance.now();
  readonly #counts: Counts = {};
  readonly #faults: Counts = {};

  add({ counts, faults, ...run }: Outcome): void {
    this.seeds++;
    if (run.violations.length > 0) this.broken.push(run);
    addTo(this.#counts, counts);
    addTo(this.#faults, faults);
  }

  numbers() {
    const seconds = (performance.now() - this.#began) / 1_000;
    return {
      seeds: this.seeds,
      failed: this.broken.length,
      seconds: Math.round(seconds * 10) / 10,
      seedsPerMinute: Math.round((this.seeds / seconds) * 60),
      ...this.#counts,
      faults: this.#faults,
      broken: this.broken,
    };
  }

  text(): string {
    const { faults, broken: _, ...numbers } = this.numbers();
    const lines = Object.entries(numbers).map(([name, value]) => `${name.padEnd(16)}${value.toLocaleString('en')}`);
    const kinds = Object.entries(faults).filter(([, count]) => count > 0);
    return [
      ...lines,
      `faults          ${kinds.map(([kind, count]) => `${kind} ${count.toLocaleString('en')}`).join(', ') || 'none'}`,
    ].join('\n');
  }
}
