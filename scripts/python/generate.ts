/**
 * Generates the Python client's methods and types from the table of operations.
 *
 *   npm run generate:python [-- FOLDER]     writes them into the package, or into another folder
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { HTTP_OPERATIONS, OPERATIONS } from '../../src/api/operations/index.ts';
import type { Operation } from '../../src/api/operations/operation.ts';
import * as S from '../../src/api/schemas/index.ts';
import { Models, WireTypes } from './classes.ts';
import { method } from './methods.ts';

const folder = process.argv[2] ?? 'clients/python/src/ebbmark';

const header = (subject: string): string =>
  `"""${subject}\n\nGenerated from the table of operations by \`npm run generate:python\`. Do not edit.\n"""\n`;

/** Publishers and subscribers make these calls, in batches. */
const isBatched = (operation: Operation): boolean =>
  operation.http !== null && (operation.tag === 'leases' || operation.budget === 'enqueue');

const models = new Models();

function operationsModule(isAsync: boolean): string {
  const prefix = isAsync ? 'Async' : '';
  const methods = HTTP_OPERATIONS.filter((name) => !isBatched(OPERATIONS[name])).map((name) =>
    method(name, OPERATIONS[name], models, isAsync).join('\n'),
  );
  return `${header(`The methods of \`${prefix}Client\` that make one call of the API.`)}
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Literal

from . import models
from ._call import UNSET, Call, Unset, nullable
from ._json import Duration
from ._topic import AnyTopic


class ${prefix}Operations(ABC):
    @abstractmethod
    ${isAsync ? 'async ' : ''}def _call[T](self, call: Call, output: type[T]) -> T: ...

${methods.join('\n\n')}
`;
}

writeFileSync(join(folder, '_operations.py'), operationsModule(false));
writeFileSync(join(folder, '_async_operations.py'), operationsModule(true));
writeFileSync(
  join(folder, 'models.py'),
  `${header("The values that the client's methods take and return.")}
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Literal

from ._convert import Model


${models}`,
);

const wire = new WireTypes();
wire.add(S.EnqueueItem, 'Enqueued');
wire.add(S.LeasedTask, 'LeasedTask');
wire.add(S.SettleOutcome, 'Settled');
writeFileSync(
  join(folder, '_wire.py'),
  `${header('The JSON that publishers and subscribers read.')}
from typing import Any, Literal, NotRequired, TypedDict


${wire}`,
);
