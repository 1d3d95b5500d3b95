export { UnrecoverableError } from '../client/errors.ts';
export { type CsvOptions, csv } from './formats/csv.ts';
export { type JsonOptions, json } from './formats/json.ts';
export { type LinesOptions, lines, type NdjsonOptions, ndjson } from './formats/lines.ts';
export type { Format } from './formats/record-format.ts';
export { inline } from './messages/inline.ts';
export { rawUri } from './messages/raw-uri.ts';
export { s3Notification } from './messages/s3-notification.ts';
export type { IngestCounts } from './metrics.ts';
export type { PipelineOptions } from './options.ts';
export {
  type Ingested,
  type InputPage,
  type InputsRequest,
  Pipeline,
  type RedriveOptions,
  type RunOptions,
} from './pipeline.ts';
export type { BadRecords } from './pipeline-context.ts';
export {
  type BadStep,
  type Chunk,
  type Contents,
  type Input,
  type InputInfo,
  type InputState,
  type Keep,
  keyOf,
  type Listed,
  type ListInputs,
  type Message,
  type Move,
  type Opened,
  type Owner,
  type Preprocessor,
  type QueuePort,
  type Readable,
  type Reader,
  type SinkPort,
  type Standing,
  type Step,
  WriteError,
  type WriteMoves,
} from './ports.ts';
export { type SqsCalls, type SqsOptions, sqs } from './queues/sqs.ts';
export { topic } from './queues/topic.ts';
export type { ReaderOptions } from './readers/by-location.ts';
export type { Content } from './readers/content.ts';
export { files } from './readers/files.ts';
export { type HttpOptions, http } from './readers/http.ts';
export { type PayloadsOptions, payloads } from './readers/payloads.ts';
export { type S3Calls, type S3Listing, type S3ObjectsOptions, s3Objects } from './readers/s3-objects.ts';
