/** The reasons for refusing a request or closing a connection. Each is a label in the metrics, and has a log line. */
export const REFUSALS = {
  connections: 'closed a connection: the server has reached its limit of connections (EBBMARK_MAX_CONNECTIONS)',
  pipelining: 'closed a connection: the client sent too many requests without waiting for answers',
  tasks: 'refused a call: too many tasks are in progress (EBBMARK_MAX_TASKS)',
  input: 'refused a call: the memory for new tasks is in use (EBBMARK_MAX_MEMORY_BYTES)',
  rest: 'refused a call: the memory for results and other requests is in use (EBBMARK_MAX_MEMORY_BYTES)',
  'key-share': 'refused a call: its API key holds its share of connections, memory or tasks',
  'key-time': "refused a call: its API key has used its share of the server's time",
  'too-large': 'refused a call: it has too many bytes, or too many tasks',
  headers: 'refused a call: its headers are too large',
  'slow-request': 'closed a connection: the request did not arrive in time',
  'slow-reader': 'closed a connection: the client did not receive the answer in time',
} as const;

export type RefusalReason = keyof typeof REFUSALS;
export const REFUSAL_REASONS = Object.keys(REFUSALS) as readonly RefusalReason[];
