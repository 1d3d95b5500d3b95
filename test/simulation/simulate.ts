/** Runs one seed: builds the simulated world, runs its phases, and collects the violations of all checkers. */
import { DUE_TICK_MS } from '../../src/core/bounds.ts';
import type { World } from './actors/client.ts';
import type { AnyCall, History } from './history.ts';
import { checkHistory } from './history-checks/check-history.ts';
import { Phases } from './phases.ts';
import { Random } from './random.ts';
import {
  ALL_TOPICS_FIT,
  drawScenario,
  type Profile,
  type Scenario,
  type StoreKind,
  settingsOf,
  withOrder,
  withPrefixLimits,
  withQuotas,
} from './scenario.ts';
import { exceededQuotas } from './store-checks/quotas.ts';
import type { Deployment } from './world/deployment.ts';
import { EventLoop } from './world/event-loop.ts';
import { type FaultCounts, Faults, NO_FAULTS, type Trace } from './world/faults.ts';
import { KeyspaceDeployment } from './world/keyspace/deployment.ts';
import { setKnobs } from './world/knobs.ts';
import { EPOCH } from './world/server-process.ts';
import { Servers } from './world/servers.ts';
import { SingleServerDeployment } from './world/single-server/deployment.ts';

export interface SimulationOptions {
  readonly store?: StoreKind;
  readonly profile?: Profile;
  /** Receives a line for each event. */
  readonly trace?: (line: string) => void;
}

export interface Report {
  readonly seed: number;
  readonly scenario: Scenario;
  readonly history: History;
  readonly violations: readonly string[];
  readonly steps: number;
  readonly storeCalls: number;
  readonly faults: FaultCounts;
  readonly restarts: number;
  /** The length of the run in simulation time. */
  readonly lastedMs: number;
  /** A hash of all calls and their times. Equal runs have equal fingerprints. */
  readonly fingerprint: string;
}

/**
 * The step limit, which ends an endless run. A correct run with five servers and many failovers can take 1.2 million
 * steps.
 */
const MAX_STEPS = 2_000_000;
/** The mean interval between two checks of the store. */
const CHECK_EVERY_MS = 1_000;
/** How late a delayed task may become ready: one tick to notice that it is due, and one to move it into its log. */
const DELAYED_LATE_MS = 2 * DUE_TICK_MS;

export async function simulate(seed: number, options: SimulationOptions = {}): Promise<Report> {
  const random = new Random(seed);
  const separate = new Random(~seed);
  const scenario = [withOrder, withQuotas, withPrefixLimits].reduce(
    (drawn, vary) => vary(drawn, separate),
    drawScenario(random.fork(), options),
  );
  setKnobs(scenario.knobs);
  return run(seed, scenario, random, options).finally(setKnobs);
}

async function run(seed: number, scenario: Scenario, random: Random, options: SimulationOptions): Promise<Report> {
  const loop = new EventLoop();
  const trace: Trace =
    options.trace === undefined ? () => {} : (line) => options.trace!(`${loop.now.toFixed(3).padStart(12)}  ${line()}`);
  trace(() => JSON.stringify(scenario));
  const calm = { ...NO_FAULTS, delayMs: scenario.rates.delayMs };
  const faults = new Faults(loop, random.fork(), calm);
  const context = { loop, faults, scenario, trace };
  const deployment: Deployment =
    scenario.store === 'sqlite' ? new SingleServerDeployment(context) : new KeyspaceDeployment(context);
  const servers = new Servers(context, deployment, random.fork());
  let tokens = 0;
  const world: World = { loop, servers, scenario, quiet: false, lastDueAt: 0, enqueued: [], nextToken: () => ++tokens };
  const phases = new Phases(world, random.fork(), faults, deployment);
  const rejections = watchRejections();
  let over = false;
  phases.run().then(
    () => {
      over = true;
    },
    (error: unknown) => {
      servers.violations.push(error instanceof Error ? error.stack!.replace(/^Error: /, '') : String(error));
      over = true;
    },
  );
  const found = watchStore(world, deployment, new Random(seed), () => over);
  const inTime = await loop
    .run(() => over, MAX_STEPS)
    .catch((error: Error) => {
      servers.violations.push(`a step failed: ${error.stack}`);
      return true;
    });
  const violations = [...servers.violations, ...rejections.end(), ...phases.violations];
  if (!inTime) violations.push(`liveness: not finished after ${MAX_STEPS} steps, at ${loop.now.toFixed(0)} ms`);
  else if (!over) violations.push('liveness: deadlock, an actor waits but no step is scheduled');
  violations.push(...deployment.violations(servers.calls), ...found);
  const history: History = {
    calls: servers.calls,
    calm: scenario.profile === 'calm',
    evicts: scenario.topicBytes < ALL_TOPICS_FIT,
    grantedBy: deployment.grantedBy ?? new Map(),
    unseenLeases: deployment.unseenLeases?.(servers.calls) ?? [],
    unansweredRpcs: deployment.unansweredRpcs?.() ?? [],
    delayedLateMs: DELAYED_LATE_MS,
    epoch: EPOCH,
    setup: phases.setup,
    servers: servers.mostWanted,
    clockErrorMs: phases.clockErrorMs,
    clockLags: deployment.clockLags.periods,
    momentErrorMs: scenario.store === 'sqlite' ? 0 : phases.clockErrorMs,
    quietFrom: phases.quietFrom,
    settings: settingsOf(scenario),
    schedule: scenario.schedule,
  };
  if (over && phases.quietFrom < loop.now) violations.push(...checkHistory(history));
  return {
    seed,
    scenario,
    history,
    violations,
    steps: loop.steps,
    storeCalls: faults.calls,
    faults: faults.counts,
    restarts: servers.restarts,
    lastedMs: loop.now,
    fingerprint: fingerprintOf(servers.calls, loop),
  };
}

/**
 * Checks the store at random intervals, until a check fails or the faults end. The returned array fills with the
 * violations.
 */
function watchStore(world: World, deployment: Deployment, random: Random, over: () => boolean): readonly string[] {
  const { loop, scenario, servers } = world;
  const found: string[] = [];
  const check = async (): Promise<void> => {
    // Stops checking once the faults have ended. `Phases` later runs `deployment.check` once more, but not
    // `exceededQuotas`.
    if (over() || world.quiet || found.length > 0) return;
    const at = loop.now.toFixed(0);
    const findings = [...exceededQuotas(deployment.tables, scenario), ...(await deployment.check())];
    found.push(...findings.map((finding) => `at ${at} ms: ${finding}`));
    scheduleCheck();
  };
  const scheduleCheck = (): void => {
    loop.after(servers.frozenMs + random.exponential(CHECK_EVERY_MS * scenario.timeScale), () => {
      check().catch((error: unknown) => found.push(`the audit failed: ${(error as Error).stack}`));
    });
  };
  scheduleCheck();
  return found;
}

/** Collects unhandled promise rejections. Each one is a violation, because it would end a real server. */
function watchRejections(): { end(): readonly string[] } {
  const found: string[] = [];
  const listener = (reason: unknown): void => {
    found.push(`unhandled rejection: ${reason instanceof Error ? (reason.stack ?? reason.message) : String(reason)}`);
  };
  process.on('unhandledRejection', listener);
  return {
    end: () => {
      process.off('unhandledRejection', listener);
      return found;
    },
  };
}

function fingerprintOf(calls: readonly AnyCall[], loop: EventLoop): string {
  let hash = 0x811c9dc5;
  const mix = (text: string): void => {
    for (let at = 0; at < text.length; at++) hash = Math.imul(hash ^ text.charCodeAt(at), 0x01000193);
  };
  for (const call of calls) mix(`${call.kind}${call.began.at}${call.ended?.at}${call.answer?.kind}`);
  mix(`${loop.steps}/${loop.now}`);
  return (hash >>> 0).toString(16).padStart(8, '0');
}
