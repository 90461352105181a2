import { expect, type Page } from "@playwright/test";
import { resolve } from "node:path";
import type { Connector, Overview } from "../src/cluster/types";
import { card, go, look, manifest, Site, stat, test } from "./support";

const MARKUP = `<img src=x onerror="alert(1)">`;
const tokenOf = (role: string): string => role.padEnd(24, "-");
const as = (role: string): { headers: Record<string, string> } => ({ headers: { authorization: `Bearer ${tokenOf(role)}` } });

let [site, url] = [undefined as unknown as Site, ""];
const up = (): string =>
  site.run("dev", "up", "--dir", "cluster", "--coordinators", "1", "--nodes", "3", "--workers", "1", "--devices", "cpu");
const open = (page: Page, role: string): Promise<unknown> => page.goto(`${url}#token=${tokenOf(role)}`);

test.beforeAll(async () => {
  site = new Site();
  up();
  site.write(
    "sets.yaml",
    manifest("counters", "counter", "shards: 48, restart: stop") + manifest("notes", "test.notebook", "shards: 12, durability: journal"),
  );
  site.write(
    "tokens.yaml",
    JSON.stringify({ tokens: ["operator", "viewer", "client"].map((role) => ({ name: role, role, token: tokenOf(role) })) }),
  );
  site.run("apply", "-f", "sets.yaml");
  url = await site.serve("console", "--listen", "127.0.0.1:0", "--tokens", "tokens.yaml");
});

test.afterAll(async () => {
  site.run("dev", "down", "--dir", "cluster");
  await site.close();
});

test("each role gets only what it may, and other origins nothing", async ({ page, request }) => {
  const statuses = async (path: string, data?: object): Promise<number[]> => {
    const call = (role: string) => request.fetch(new URL(path, url).href, { ...as(role), data, method: data ? "POST" : "GET" });
    return (await Promise.all(["nobody", "client", "viewer", "operator"].map(call))).map((it) => it.status());
  };
  expect(await statuses("cluster")).toEqual([401, 403, 200, 200]);
  expect(await statuses("/v1/sets/notes/actors")).toEqual([401, 200, 403, 200]);
  expect(await statuses("/v1/sets/notes/actors?limit=0")).toEqual([401, 400, 400, 400]);
  expect(await statuses("/v1/tables/nothing", { rows: [] })).toEqual([401, 403, 403, 404]);
  expect((await request.get(`${url}cluster`, { headers: { ...as("operator").headers, origin: "http://127.0.0.1:1" } })).status()).toBe(403);
  expect((await page.goto(url))?.headers()["content-security-policy"]).toContain("default-src 'none'");
  await page.getByLabel("Token").fill(tokenOf("client"));
  await page.keyboard.press("Enter");
  await expect(page.getByRole("navigation").getByRole("link")).toHaveText(["Sets"]);
});

test("a message from the form reaches its actor and topic, as text and with all its digits", async ({ page }) => {
  await open(page, "operator");
  await go(page, "Sets");
  await go(page, "notes");
  await page.getByRole("button", { name: "Follow" }).press("Enter");
  await expect(page.getByText("following")).toBeVisible();
  await page.getByLabel("Key", { exact: true }).pressSequentially("7\n");
  await expect(card(page, "Actor")).toContainText("not active");
  await page.getByLabel("id uint64").pressSequentially("-1\n");
  await expect(card(page, "Send a message").getByRole("alert")).toContainText("id");
  await page.getByLabel("id uint64").fill("18446744073709551615");
  await page.keyboard.press("Tab");
  await page.keyboard.type(`${MARKUP}\n`);
  await expect(card(page, "Send a message").getByRole("status")).toContainText("18446744073709551615");
  await expect(card(page, "Actor")).toContainText(MARKUP);
  await expect(card(page, "Topic test.notebook")).toContainText("<img src=x");
  await expect(page.locator("main img")).toHaveCount(0);
  await look(page, "set");
});

test("a connector shows with its state and its lag, and the cluster is unhealthy while it retries", async ({ page }) => {
  const document = (kind: string, name: string, spec: object): string =>
    JSON.stringify({ apiVersion: "ringfleet.io/v1alpha1", kind, metadata: { name }, spec });
  site.write("topic.yaml", document("Topic", "test.notebook", {}));
  site.write("sink.yaml", document("Connector", "pager", { sink: { topic: "test.notebook", to: { webhook: { url: `${url}nowhere` } } } }));
  site.run("apply", "-f", "topic.yaml");
  await open(page, "viewer");
  await go(page, "Connectors");
  await expect(card(page, "Connectors")).toContainText("No connector has reported");
  site.run("tell", "notes", "1", "Memo", JSON.stringify({ id: 1, text: "", urgent: true, weight: 1, wide: 1, tags: [] }));
  site.run("checkpoint", "create");
  const pager = site.start("connector", "run", "-f", "sink.yaml");
  await expect(page.getByRole("row", { name: /pager/ }).getByRole("cell")).toHaveText(["pager", "retrying", "1", "0", "0", /webhook/]);
  await expect(card(page, "Connectors")).toContainText("pager: posting offset 0 to the webhook");
  const prompt = { topic: "test.notebook", delivery: "at_least_once", start: "latest", to: { webhook: { url: `${url}nowhere` } } };
  site.write("prompt.yaml", document("Connector", "prompt", { sink: prompt }));
  const live = site.start("connector", "run", "-f", "prompt.yaml");
  const cells = page.getByRole("row", { name: /prompt/ }).getByRole("cell");
  await expect(cells).toHaveText(["prompt", "running", "0", "0", "0", /webhook/, "live", "0", "0", "0"]);
  await look(page, "connectors");
  await expect(page.getByRole("status")).toContainText("Unhealthy: connector pager is in the state retrying");
  await site.stop(pager, live);
  await expect(page.getByRole("banner").getByText("healthy", { exact: true })).toBeVisible();
});

test("a source's routes and event time fit beside a live sink", async ({ page }) => {
  // A source needs Kafka, so the page gets a report of the kind that the tests of routes check.
  const common = { state: "running", reason: null, lag: 0, delivered: 1_234_567, dead_letters: 0, late: 0, age_ms: 0 };
  const source: Connector = {
    ...common,
    name: "orders",
    route: "kafka shop.public.orders -> orders",
    watermark_ms: 1_767_225_600_000,
    watermark_lag_ms: 2000,
    counts: { diverted: { no_route: 4 }, dropped: { filtered: 17 } },
  };
  const live = { is_live: true, sent_live: 1_234_000, sent_durable: 567, undone: 0 };
  const sink: Connector = { ...common, name: "pager", route: "alerts -> kafka alerts", watermark_ms: null, watermark_lag_ms: null, live };
  await page.route("**/console/cluster/connectors", (route) => route.fulfill({ json: [source, sink] }));
  await open(page, "viewer");
  await go(page, "Connectors");
  await expect(page.getByRole("columnheader")).toContainText(["Route", "Filtered", "No route", "Watermark", "Sends"]);
  await expect(page.getByRole("row", { name: /orders/ }).getByRole("cell")).toContainText([source.route, "17", "4", "2026-01-01"]);
  await look(page, "routes");
});

test("a traced message shows as a timeline, and can be found again in its set's list", async ({ page }) => {
  site.write("players.yaml", ["test.ping", "test.pong"].map((name) => manifest(name, "test.player", "shards: 6")).join(""));
  site.run("apply", "-f", "players.yaml");
  await open(page, "client");
  await go(page, "Sets");
  await go(page, "test.ping");
  await page.getByLabel("Key", { exact: true }).pressSequentially("3\n");
  await card(page, "Send a message").getByRole("combobox").selectOption("Serve");
  await page.getByLabel("Trace it").check();
  await page.getByLabel("flights uint32").fill("2");
  await page.getByLabel("balls uint32").pressSequentially("2\n");
  const [timeline, spans] = [card(page, "Timeline"), page.getByRole("table", { name: "spans" }).locator("tbody tr")];
  await expect(timeline.locator(".badge.good")).toHaveText("spans: 15");
  await expect(spans).toHaveCount(15);
  await expect(spans.first()).toContainText("test.ping/3 Serve");
  const lefts = await spans.locator(".lane i").evaluateAll((bars) => bars.map((bar) => bar.getBoundingClientRect().left));
  expect([Math.min(...lefts) === lefts[0], Math.max(...lefts) > lefts[0] + 100]).toEqual([true, true]);
  await spans.nth(1).getByRole("button").press("Enter");
  await expect(timeline.getByRole("heading", { level: 3 })).toHaveText(/^test\.pong\/\d+ Ball$/);
  await expect(timeline.getByText(/^tell to test\.ping/)).toHaveCount(2);
  await page.getByRole("button", { name: "List" }).press("Enter");
  const listed = page.getByRole("table", { name: "traces" }).locator("tbody").getByRole("button");
  await listed.press("Enter");
  await expect(timeline).toContainText(await listed.innerText());
  await expect(spans).toHaveCount(15);
  await look(page, "trace");
  site.run("delete", "test.ping");
  site.run("delete", "test.pong");
});

test("rates, hot keys, migrations, checkpoints and dead letters appear as they happen", async ({ page, request }) => {
  await open(page, "viewer");
  const add = (keys: number[], amount: unknown) =>
    request.post(new URL("/v1/sets/counters/tell/Add", url).href, {
      ...as("client"),
      data: keys.map((key) => ({ key, fields: { amount } })),
    });
  let isLoading = true;
  const keys = Array.from({ length: 10_000 }, (_, at) => (at % 10 ? 42 : at));
  const load = async (): Promise<void> => {
    while (isLoading) await add(keys, 1);
  };
  const loading = Promise.all([load(), load()]);
  await expect(card(page, "Hot keys").getByRole("link", { name: "42", exact: true })).toBeVisible();
  await expect(stat(page, "Messages/s")).toHaveText(/^[1-9]/);
  await page.getByLabel("Shards of counters").focus();
  const where = page.locator("output");
  await expect(where).toContainText("counters/0 on n");
  const target = (await where.innerText()).includes("n1/") ? "n2" : "n1";
  site.run("move", "shard", "counters/0", "--to", target);
  await expect(where).toContainText(new RegExp(`on ${target}/0, .* → ${target}`));
  await look(page, "overview");
  isLoading = false;
  await loading;
  await go(page, "Shards");
  await expect(card(page, "Migrations")).toContainText("counters/0");
  await go(page, "Nodes");
  await expect(card(page, "Devices").locator("tbody tr")).toHaveCount(3);
  await look(page, "nodes");
  site.run("checkpoint", "create");
  await go(page, "Checkpoints");
  await expect(page.getByRole("table", { name: /checkpoints of/ })).toBeVisible();
  await look(page, "checkpoints");
  await add([42, 42, 42], "9223372036854775807");
  await go(page, "Dead letters");
  await expect(card(page, "counters: handler_failed").getByRole("row", { name: /42 Add overflow \S+\.rs:\d+/ })).toBeVisible();
  await expect(card(page, "counters: actor_failed")).toContainText("2 in all");
  await expect(page.getByText("--dead-letter-payloads")).toBeVisible();
  await look(page, "deadletters");
});

test("a failed actor is marked on the overview, in the sets and among the actors, until it is restarted", async ({ page }) => {
  site.write("frail.yaml", manifest("frail", "counter", "shards: 2, restart: stop, key_type: text"));
  site.run("apply", "-f", "frail.yaml");
  await open(page, "operator");
  await expect(stat(page, "Failed actors")).toHaveText(/^\d+$/);
  const row = card(page, "Failed actors").getByRole("row").filter({ hasText: "frail" });
  await expect(row).toHaveCount(0);
  site.write("adds.csv", "key,amount\n..,9223372036854775807\n..,1\nwell,1\n");
  expect(() => site.run("load", "frail", "Add", "adds.csv", "--key", "key")).toThrow();
  await expect(row).toContainText("overflow");
  await expect(page.getByRole("banner")).toContainText("failed actors: ");
  await look(page, "failed");
  await go(page, "Sets");
  await expect(card(page, "Sets").getByRole("row").filter({ hasText: "frail" }).locator(".badge")).toHaveText("1");
  await look(page, "sets");
  await go(page, "frail");
  await page.getByRole("button", { name: /^Read up to/ }).press("Enter");
  await expect(card(page, "Active actors").locator("td:first-child")).toContainText([/^(\.\. failed|well) ?$/, /^(\.\. failed|well) ?$/]);
  await go(page, "..");
  await expect(card(page, "Actor")).toContainText("Failed: ");
  site.run("restart", "failed", "frail");
  await expect(row).toHaveCount(0);
  site.run("delete", "frail");
});

test("a model is listed with its versions, and a rollback shows", async ({ page }) => {
  const put = (...flags: string[]) =>
    site.run("table", "put", "scorer.model", resolve("../tables/fixtures/stopped-wrapper.json"), ...flags);
  put("--note", "first");
  put("--note", MARKUP, "--rounds", "all");
  await open(page, "viewer");
  await go(page, "Tables");
  const rows = card(page, "Model scorer.model").locator("tbody tr");
  await expect(rows).toContainText([`2current`, "1"]);
  await expect(rows.first()).toContainText(MARKUP);
  site.run("table", "rollback", "scorer.model");
  await expect(rows.filter({ hasText: "current" })).toContainText("first");
  await look(page, "tables");
});

test("an uploaded type is listed with its version", async ({ page }) => {
  site.run("actor", "put", resolve("../../kernels/actors/tests/fixtures/till.1.rfpk"), "--note", MARKUP);
  await open(page, "viewer");
  await go(page, "Types");
  const rows = card(page, "Type till").locator("tbody tr");
  await expect(rows).toContainText(["1current"]);
  await expect(rows.first()).toContainText(MARKUP);
  await look(page, "types");
  site.run("actor", "delete", "till");
  await expect(card(page, "Types")).toContainText("No actor type is uploaded");
});

test("512 devices and 65,000 shards keep the page small", async ({ page, request }) => {
  const real = (await (await request.get(`${url}cluster`, as("viewer"))).json()) as Overview;
  const nodes = Array.from({ length: 64 }, (_, at) => `gpu${at}`);
  const devices = nodes.flatMap((node) => Array.from({ length: 8 }, (_, at) => `${node}/${at}`));
  const rows = (names: string[]) => names.map((name) => ({ ...real.cluster, name }));
  const members = nodes.map((name) => ({ ...real.members[0], name }));
  let version = 0;
  await page.route("**/console/cluster", (route) =>
    route.fulfill({
      json: { ...real, unix_ms: Date.now(), members, nodes: rows(nodes), devices: rows(devices), shards_version: String(++version) },
    }),
  );
  const owners = () => Array.from({ length: 16_250 }, (_, at) => (at * 7 + version) % 512);
  await page.route("**/cluster/shards", (route) =>
    route.fulfill({ json: { devices, sets: { a: owners(), b: owners(), c: owners(), d: owners() } } }),
  );
  await open(page, "viewer");
  await expect(page.getByLabel("Shards of d")).toBeVisible();
  const profiler = await page.context().newCDPSession(page);
  await profiler.send("Performance.enable", { timeDomain: "threadTicks" });
  const first = version;
  await expect.poll(() => version).toBeGreaterThanOrEqual(first + 4);
  const busy = (await profiler.send("Performance.getMetrics")).metrics.find((it) => it.name === "TaskDuration")?.value ?? NaN;
  console.log(`${Math.round((1000 * busy) / (version - first))} ms of the browser's main thread for an update that moves every shard`);
  expect(await page.locator("main *").count()).toBeLessThan(600);
  await look(page, "large");
  await go(page, "Nodes");
  await page.getByLabel("Filter devices").fill("gpu63/");
  await expect(card(page, "Devices").locator("tbody tr")).toHaveCount(8);
});

test("a GPU in safe mode is marked, with its reason as text", async ({ page, request }) => {
  await open(page, "viewer");
  await go(page, "Nodes");
  await expect(card(page, "Devices").locator("tbody tr")).toHaveCount(3);
  await expect(page.getByText("safe mode")).toHaveCount(0);
  const json = (await (await request.get(`${url}cluster`, as("viewer"))).json()) as Overview;
  const why = `${MARKUP} ${"an illegal address ".repeat(14)}`.trim();
  json.members[1].devices[0].safe_mode = [{ name: "gpu-0", uuid: "GPU-a", cause: "kernel_fault", why }];
  await page.route("**/console/cluster", (route) => route.fulfill({ json }));
  await expect(card(page, "GPUs in safe mode")).toContainText(`n2/0 (gpu-0)kernel fault: ${why}`);
  await expect(card(page, "Devices").getByRole("row").filter({ hasText: "safe mode" })).toContainText("n2/0");
  await look(page, "safe-mode");
});

test("it says that it has lost the cluster, and recovers by itself", async ({ page }) => {
  await open(page, "viewer");
  await expect(stat(page, "Nodes, devices")).toHaveText("3, 3");
  // The coordinator is listed first.
  const coordinator = Number(/"pid": *(\d+)/.exec(site.run("dev", "status", "--dir", "cluster", "-o", "json"))?.[1]);
  process.kill(coordinator, "SIGSTOP");
  try {
    await expect(page.getByRole("alert")).toContainText("Lost the cluster");
    await look(page, "lost");
  } finally {
    process.kill(coordinator, "SIGCONT");
  }
  await expect(page.getByRole("banner").getByText("healthy", { exact: true })).toBeVisible();
  await expect(page.getByRole("alert")).toHaveCount(0);
});
