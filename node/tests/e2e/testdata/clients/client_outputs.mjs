// Awaits the outputs of the jobs whose IDs are in a file, all at once, and prints each output or error code.

import { readFileSync } from "node:fs";
import { Client } from "./workmanager.mjs";

const queue = new Client();
const ids = readFileSync(process.argv[2], "utf8").split("\n");
const outcomes = ids.map((id) => queue.output(id).catch((error) => error.code || error));
console.error("waiting");
console.log((await Promise.all(outcomes)).join("\n"));
