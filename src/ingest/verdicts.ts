/**
 * A verdict blames a failure on an input or on one record. Most errors do not say whether they will pass, so a verdict comes only
 * after `retryMs`. A file can have thousands of records with the same fault, so that wait must not repeat for each.
 */
import { UnrecoverableError } from '../client/errors.ts';
import type { ActiveInput } from './active-input.ts';
import type { Settings } from './context.ts';
import type { WriteError } from './ports.ts';
import { codeOf, storedError } from './rejects.ts';

/** The maximum length of `ActiveInput.recordFaults`. */
const MAX_FAULTS = 16;

/** Whether a failure is permanent, or has lasted for `retryMs`. */
export function isFinal({ environment, retryMs }: Settings, work: ActiveInput, error: unknown): boolean {
  const now = environment.monotonic();
  work.failingSince ??= now;
  return error instanceof UnrecoverableError || now - work.failingSince >= retryMs;
}

/** Decides whether a record that fails by itself becomes a reject now. */
export function decideToReject(settings: Settings, work: ActiveInput, { cause, isBadData }: WriteError): boolean {
  const fault = faultOf(cause);
  if (isBadData || work.recordFaults.includes(fault)) return true;
  if (!work.isRevived && !isFinal(settings, work, cause)) return false;
  work.suspectedFault = fault;
  return true;
}

/** Forgets an input's failures after its position has moved. @param hasStored false if the commit had only rejects */
export function noteProgress(work: ActiveInput, hasStored: boolean): void {
  if (hasStored && work.suspectedFault !== null) {
    if (work.recordFaults.push(work.suspectedFault) > MAX_FAULTS) work.recordFaults.shift();
    work.suspectedFault = null;
  }
  work.isRevived = false;
  work.failingSince = null;
  work.failures = 0;
}

/** Identifies the fault behind an error: its code, or the place that threw it. Messages differ from record to record. */
const faultOf = (error: unknown): string =>
  codeOf(error) || (/^ +at .*/m.exec(String(Object(error).stack))?.[0] ?? storedError(error));
