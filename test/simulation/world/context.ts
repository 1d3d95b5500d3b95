import type { Scenario } from '../scenario.ts';
import type { EventLoop } from './event-loop.ts';
import type { Faults, Trace } from './faults.ts';

/** The parts of a simulation that a deployment and its servers share. */
export interface DeploymentContext {
  readonly loop: EventLoop;
  readonly faults: Faults;
  readonly scenario: Scenario;
  readonly trace: Trace;
}
