/** A service is work that no call waits for, such as ending leases. `services.ts` lists all services with their budgets. */
export interface Service {
  start(): void;
  /** Cancels the service's timers, and starts no more steps. Running steps finish. */
  stop(): void;
}
