import { invalid, show } from '../../core/errors.ts';
import { checkFields } from '../../core/fields.ts';
import { within } from '../../transaction/handle.ts';
import type { Message, QueuePort } from '../ports.ts';

interface CallOptions {
  readonly abortSignal: AbortSignal;
}

type Entry = { ReceiptHandle: string };
type VisibilityEntry = Entry & { VisibilityTimeout: number };
type BatchRequest<E> = { QueueUrl: string; Entries: (E & { Id: string })[] };
type BatchAnswer = { Failed?: readonly { Id: string | undefined; SenderFault: boolean | undefined }[] | undefined };

/** The methods of `SQS` from @aws-sdk/client-sqs that this port uses. */
export interface SqsCalls {
  receiveMessage(
    request: {
      QueueUrl: string;
      MaxNumberOfMessages: number;
      VisibilityTimeout: number;
      WaitTimeSeconds: number;
      MessageAttributeNames: string[];
      MessageSystemAttributeNames: 'ApproximateReceiveCount'[];
    },
    options: CallOptions,
  ): Promise<{ Messages?: readonly SqsMessage[] | undefined }>;
  deleteMessageBatch(request: BatchRequest<Entry>, options: CallOptions): Promise<BatchAnswer>;
  changeMessageVisibilityBatch(request: BatchRequest<VisibilityEntry>, options: CallOptions): Promise<BatchAnswer>;
}

interface SqsMessage {
  readonly MessageId?: string | undefined;
  readonly ReceiptHandle?: string | undefined;
  readonly Body?: string | undefined;
  readonly Attributes?: { readonly ApproximateReceiveCount?: string } | undefined;
  readonly MessageAttributes?: Readonly<Record<string, { readonly StringValue?: string | undefined }>> | undefined;
}

export interface SqsOptions {
  readonly queueUrl: string;
  /** An `SQS` from @aws-sdk/client-sqs: `new SQS({ region: 'eu-west-1' })`. */
  readonly client: SqsCalls;
  /**
   * The name of a message attribute in which publishers put a unique id. Without it, the pipeline uses the `MessageId`.
   * That id changes when SQS moves a message back from its dead letters, so an inline message could be stored twice.
   */
  readonly idAttribute?: string | undefined;
}

/** The maximum number of messages in one SQS call. */
const BATCH = 10;
/** The maximum number of concurrent receive calls. */
const RECEIVERS = 10;
const WAIT_MS = 20_000;
/**
 * The duration of one long poll, in seconds. It is short, because a stopping pipeline waits for the poll to end. The
 * pipeline does not abort the poll, because that could leave messages hidden until their deadline.
 */
const SLICE_S = 2;
/** The maximum visibility time-out of SQS, including all extensions. */
const HIDDEN_S = 12 * 3_600;
/** How long `SqsBatcher` waits for more entries before it sends a partial batch. */
const LINGER_MS = 50;
const TRIES = 3;
/** The time-out of a call, including its long poll. The clients of AWS have none by default. */
const CALL_MS = 10_000;

/** Runs a call. A time-out also aborts the request, which frees its socket. */
async function timed<A>(call: (options: CallOptions) => Promise<A>): Promise<A> {
  const controller = new AbortController();
  try {
    return await within(CALL_MS, 'a call to SQS', call({ abortSignal: controller.signal }));
  } catch (error) {
    controller.abort();
    throw error;
  }
}

/** Takes messages from SQS, or from a compatible queue. @throws QueueError `invalid-input` */
export function sqs(options: SqsOptions): QueuePort {
  checkFields(
    options,
    '',
    'options of sqs',
    new Set(['queueUrl', 'client', 'idAttribute']),
    '{"queueUrl": "https://…"}',
  );
  const { queueUrl, client, idAttribute } = options;
  if (!URL.canParse(queueUrl)) {
    throw invalid('/queueUrl', queueUrl, 'an address', 'https://sqs.eu-west-1.amazonaws.com/123456789012/uploads');
  }
  if (typeof client?.receiveMessage !== 'function') {
    const example = "new SQS({ region: 'eu-west-1' }), not new SQSClient()";
    throw invalid('/client', String(client), 'an SQS of @aws-sdk/client-sqs', example);
  }
  if (idAttribute !== undefined && (typeof idAttribute !== 'string' || idAttribute === '')) {
    throw invalid('/idAttribute', idAttribute, 'the name of a message attribute', 'id');
  }
  return new SqsQueue(options);
}

class SqsQueue implements QueuePort {
  readonly #url: string;
  readonly #client: SqsCalls;
  readonly #idAttribute: string | undefined;
  readonly #deletions: SqsBatcher<Entry>;
  readonly #changes: SqsBatcher<VisibilityEntry>;
  /** The current number of concurrent receive calls. It doubles while they return full batches. */
  #receivers = 1;

  constructor({ queueUrl: url, client, idAttribute }: SqsOptions) {
    this.#idAttribute = idAttribute;
    this.#url = url;
    this.#client = client;
    this.#deletions = new SqsBatcher((Entries) =>
      timed((options) => client.deleteMessageBatch({ QueueUrl: url, Entries }, options)),
    );
    this.#changes = new SqsBatcher((Entries) =>
      timed((options) => client.changeMessageVisibilityBatch({ QueueUrl: url, Entries }, options)),
    );
  }

  async receive(max: number, deadlineMs: number, signal: AbortSignal): Promise<readonly Message[]> {
    // Starts no new poll after a quarter of `deadlineMs`. The caller counts the deadline from the start of this call,
    // so a longer wait would leave too little time for the messages.
    const until = performance.now() + Math.min(WAIT_MS, deadlineMs / 4);
    do {
      const messages = await this.#receive(max, deadlineMs);
      if (messages.length > 0) return messages;
    } while (!signal.aborted && performance.now() < until);
    return [];
  }

  async #receive(max: number, deadlineMs: number): Promise<readonly Message[]> {
    const receivers = Math.min(this.#receivers, Math.max(1, Math.floor(max / BATCH)));
    const request = {
      QueueUrl: this.#url,
      MaxNumberOfMessages: Math.min(max, BATCH),
      VisibilityTimeout: hiddenS(deadlineMs),
      // Concurrent calls do not long-poll, because an empty one would delay the results of all others.
      WaitTimeSeconds: receivers === 1 ? SLICE_S : 0,
      MessageAttributeNames: ['All'],
      MessageSystemAttributeNames: ['ApproximateReceiveCount' as const],
    };
    const calls = await Promise.allSettled(
      Array.from({ length: receivers }, () => timed((options) => this.#client.receiveMessage(request, options))),
    );
    const messages = calls.flatMap((call) => (call.status === 'fulfilled' ? (call.value.Messages ?? []) : []));
    const failed = calls.find((call) => call.status === 'rejected');
    // Throws only if no call got messages. Otherwise the received messages would stay hidden without being processed.
    if (failed !== undefined && messages.length === 0) throw failed.reason;
    const isFull = messages.length === receivers * request.MaxNumberOfMessages;
    this.#receivers = Math.min(RECEIVERS, isFull ? 2 * receivers : Math.max(1, Math.ceil(messages.length / BATCH)));
    return messages.map((message) => messageOf(message, this.#idAttribute));
  }

  modifyDeadlines(receipts: readonly string[], deadlineMs: number): Promise<readonly string[]> {
    const VisibilityTimeout = hiddenS(deadlineMs);
    return this.#changes.add(receipts.map((ReceiptHandle) => ({ ReceiptHandle, VisibilityTimeout })));
  }

  acknowledge(receipts: readonly string[]): Promise<readonly string[]> {
    return this.#deletions.add(receipts.map((ReceiptHandle) => ({ ReceiptHandle })));
  }

  async release(receipts: readonly string[], afterMs: number): Promise<void> {
    await this.modifyDeadlines(receipts, afterMs);
  }
}

const hiddenS = (ms: number): number => Math.min(HIDDEN_S, Math.max(0, Math.ceil(ms / 1_000)));

function messageOf(
  { MessageId = '', ReceiptHandle = '', Body = '', Attributes, MessageAttributes = {} }: SqsMessage,
  idAttribute: string | undefined,
): Message {
  const id = idAttribute === undefined ? MessageId : MessageAttributes[idAttribute]?.StringValue;
  return {
    receipt: ReceiptHandle,
    id: id || MessageId,
    payload: Body,
    attempt: Number(Attributes?.ApproximateReceiveCount ?? 1),
    metadata: Object.fromEntries(
      Object.entries(MessageAttributes).flatMap(([name, { StringValue }]) =>
        StringValue === undefined ? [] : [[name, StringValue]],
      ),
    ),
    ...(!id && { warning: `it has no text attribute ${show(idAttribute)}, so a redrive in SQS can store it twice` }),
  };
}

interface Waiting<E> {
  readonly entry: E;
  readonly resolve: (isRefused: boolean) => void;
  readonly reject: (error: unknown) => void;
}

/** Combines entries of several callers into calls of ten. SQS charges for each call, and calls are slow. */
class SqsBatcher<E extends Entry> {
  readonly #send: (entries: BatchRequest<E>['Entries']) => Promise<BatchAnswer>;
  #waiting: Waiting<E>[] = [];
  #timer: NodeJS.Timeout | null = null;

  constructor(send: (entries: BatchRequest<E>['Entries']) => Promise<BatchAnswer>) {
    this.#send = send;
  }

  /** Sends entries in shared batches. Returns the receipts that SQS refused. */
  async add(entries: readonly E[]): Promise<readonly string[]> {
    const answers = entries.map(
      (entry) => new Promise<boolean>((resolve, reject) => this.#waiting.push({ entry, resolve, reject })),
    );
    while (this.#waiting.length >= BATCH) void this.#call(this.#waiting.splice(0, BATCH));
    if (this.#waiting.length > 0) this.#timer ??= setTimeout(() => this.#flush(), LINGER_MS);
    const isRefused = await Promise.all(answers);
    return entries.filter((_, i) => isRefused[i]).map(({ ReceiptHandle }) => ReceiptHandle);
  }

  #flush(): void {
    this.#timer = null;
    if (this.#waiting.length > 0) void this.#call(this.#waiting.splice(0));
  }

  /**
   * Sends one batch, retries entries that failed through a fault of SQS, and settles each entry's promise. Never
   * rejects.
   */
  async #call(items: readonly Waiting<E>[], tries = TRIES): Promise<void> {
    try {
      const { Failed = [] } = await this.#send(items.map(({ entry }, i) => ({ ...entry, Id: String(i) })));
      const failures = new Map(Failed.map(({ Id, SenderFault }) => [Id, SenderFault === true]));
      const again = items.filter((_, i) => failures.get(String(i)) === false);
      const isLast = tries === 1;
      for (const [i, item] of items.entries()) {
        const isOurs = failures.get(String(i));
        if (isOurs !== false || isLast) item.resolve(isOurs !== undefined);
      }
      if (again.length > 0 && !isLast) await this.#call(again, tries - 1);
    } catch (error) {
      for (const { reject } of items) reject(error);
    }
  }
}
