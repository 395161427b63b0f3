// A worker whose jobs of the kind first submit a job of the kind second, and return its ID.

import { Client } from "./workmanager.mjs";

const queue = new Client({ retryFor: 0 });
await queue.work({ first: async () => (await queue.submit("second")).id, second() {} });
