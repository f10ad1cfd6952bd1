// Lives the life of tasks with the types that openapi-typescript has written to `api.d.ts`.

import createClient from "openapi-fetch";
import type { components, paths } from "./api.js";

declare const process: { env: Record<string, string> };

const headers = { Authorization: `Bearer ${process.env.TOKEN}` };
const { GET, POST, PUT } = createClient<paths>({ baseUrl: process.env.URL, headers });

type Schemas = components["schemas"];
type Call<T> = Promise<{ data?: T; error?: Schemas["Problem"] }>;

async function answer<T>(call: Call<T>): Promise<T> {
  const { data, error } = await call;
  if (data === undefined) throw new Error(error?.detail);
  return data;
}

function same<T>(found: T, expected: NoInfer<T>): void {
  const [a, b] = [found, expected].map((value) => JSON.stringify(value));
  if (a !== b) throw new Error(`${a} is not ${b}`);
}

async function becomes(state: Schemas["TaskState"], call: Call<Schemas["TaskAnswers"]>): Promise<void> {
  same((await answer(call)).answers.map((each) => each.state), [state]);
}

async function lease(): Promise<Schemas["Claim"]> {
  const [held] = (await answer(POST("/v1/leases", { body: { queues: ["mail"] } }))).leases;
  same([held.priority, held.payload], ["high", { to: "ä" }]);
  return { task: held.task, token: held.token };
}

const show = (id: number) => answer(GET("/v1/tasks/{id}", { params: { path: { id } } }));

await answer(PUT("/v1/queues/{name}", { params: { path: { name: "mail" } }, body: { key_concurrency: 1 } }));
const letter: Schemas["NewTask"] = { queue: "mail", payload: { to: "ä" }, priority: "high" };
const tasks = [letter, { queue: "mail", after_earlier: [0] }];
const [first, second] = (await answer(POST("/v1/tasks", { body: { tasks } }))).tasks.map((task) => task.id);

const claim = await lease();
await becomes("running", POST("/v1/leases/heartbeat", { body: { claims: [{ ...claim, progress: 5 }] } }));
same((await show(first)).lease?.progress, 5);
await becomes("queued", POST("/v1/leases/fail", { body: { claims: [{ ...claim, retry: { after_ms: 0 } }] } }));
await becomes("dead", POST("/v1/leases/fail", { body: { claims: [{ ...(await lease()), retry: "never" }] } }));
const found = await answer(GET("/v1/tasks", { params: { query: { state: ["dead", "blocked"] } } }));
same(found.tasks.map((task) => task.id), [second, first]);
await becomes("queued", POST("/v1/tasks/retry", { body: { filter: { queue: "mail" } } }));
await becomes("succeeded", POST("/v1/leases/complete", { body: { claims: [{ ...(await lease()), result: [1] }] } }));
same((await show(first)).end?.result, [1]);

await becomes("queued", POST("/v1/tasks/reschedule", { body: { tasks: [second], run_at: "2100-01-01T00:00:00Z" } }));
same((await POST("/v1/tasks/prune", { body: { tasks: [first] } })).error?.type, "urn:tripod:problem:wrong-state");
await becomes("cancelled", POST("/v1/tasks/cancel", { body: { tasks: [second] } }));
await becomes("succeeded", POST("/v1/tasks/prune", { body: { tasks: [first] } }));

// @ts-expect-error The types know the priorities.
const wrong: Schemas["NewTask"] = { priority: "urgent" };
same((await POST("/v1/tasks", { body: wrong })).response.status, 422);
