import { expect, type Page } from "@playwright/test";
import { generateKeyPairSync, sign } from "node:crypto";
import { card, go, look, manifest, Site, test } from "./support";

const [LIMITED, OPERATOR] = ["limited", "operator"].map((name) => name.padEnd(24, "-"));
const TOKENS = [
  { name: "operator", role: "operator", token: OPERATOR },
  { name: "limited", role: "client", token: LIMITED, sets: ["notes"] },
];
const KEYS = generateKeyPairSync("ed25519");
const ISSUER = "https://id.example.com";

function jwt(group: string): string {
  const claims = { iss: ISSUER, aud: "ringfleet", sub: "ada", exp: Math.floor(Date.now() / 1000) + 3600, groups: [group] };
  const text = [{ alg: "EdDSA", kid: "one" }, claims].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  return `${text}.${sign(null, Buffer.from(text), KEYS.privateKey).toString("base64url")}`;
}

let [site, url] = [undefined as unknown as Site, ""];
const serve = (port: string): Promise<string> =>
  site.serve("console", "--listen", `127.0.0.1:${port}`, "--tokens", "tokens.yaml", "--oidc", "oidc.yaml");

async function write(page: Page, key: string): Promise<void> {
  await page.getByLabel("Key", { exact: true }).fill(key);
  await page.keyboard.press("Enter");
  await expect(card(page, "Send a message")).toContainText(`to ${key}`);
  await page.getByRole("button", { name: "Send", exact: true }).press("Enter");
}

test.beforeAll(async () => {
  site = new Site();
  site.run("dev", "up", "--dir", "cluster", "--coordinators", "1", "--nodes", "1", "--workers", "1", "--devices", "cpu");
  site.write("sets.yaml", manifest("counters", "counter", "shards: 2") + manifest("notes", "test.notebook", "shards: 2"));
  site.write("tokens.yaml", JSON.stringify({ tokens: TOKENS }));
  site.write("keys.json", JSON.stringify({ keys: [{ ...KEYS.publicKey.export({ format: "jwk" }), kid: "one", alg: "EdDSA" }] }));
  const rules = [{ value: "shop", role: "client" }];
  site.write("oidc.yaml", JSON.stringify({ issuer: ISSUER, audience: "ringfleet", keys: "keys.json", claim: "groups", rules }));
  site.run("apply", "-f", "sets.yaml");
  url = await serve("0");
});

test.afterAll(async () => {
  site.run("dev", "down", "--dir", "cluster");
  await site.close();
});

test("a token for one set uses that set, is refused elsewhere once, and is signed out when it is removed", async ({ page }) => {
  const [refused, polls] = [[] as string[], { count: 0 }];
  page.on("response", (response) => {
    const path = new URL(response.url()).pathname;
    if (response.status() === 403) refused.push(path);
    if (path === "/console/about") polls.count += 1;
  });
  await page.goto(`${url}#token=${LIMITED}`);
  await expect(page.getByRole("navigation").getByRole("link")).toHaveText(["Sets"]);
  await go(page, "notes");
  await write(page, "1");
  await expect(card(page, "Actor")).toContainText("last ran at");
  await page.getByRole("button", { name: "Follow" }).press("Enter");
  await expect(card(page, "Topic test.notebook").getByRole("alert")).toContainText("does not allow subscribing");
  await look(page, "limited");
  await page.goto(`${url}#/sets/counters/1`);
  await expect(card(page, "Actor").getByRole("alert")).toContainText("does not allow reading");
  // Long enough for two more tries.
  const before = polls.count;
  await expect.poll(() => polls.count).toBeGreaterThan(before + 1);
  expect(refused).toEqual(["/v1/topics/test.notebook", "/v1/sets/counters/actors/-"]);
  await expect.poll(() => site.run("audit", "list", "--refusals")).toContain("token/limited");

  site.write("tokens.yaml", JSON.stringify({ tokens: TOKENS.slice(0, 1) }));
  await expect(card(page, "Sign in").getByRole("alert")).toContainText("does not accept");
  await look(page, "signin");
});

test("an OIDC token follows a topic, also after the gateway has restarted", async ({ page }) => {
  await page.goto(`${url}#token=${jwt("strangers")}`);
  await expect(card(page, "Sign in").getByRole("alert")).toContainText("does not accept");
  await page.getByLabel("Token").fill(jwt("shop"));
  await page.keyboard.press("Enter");
  await go(page, "notes");
  await page.getByRole("button", { name: "Follow" }).press("Enter");
  const topic = card(page, "Topic test.notebook");
  await expect(topic.getByText("following")).toBeVisible();
  await write(page, "21");
  await expect(topic.getByRole("link", { name: "21" })).toBeVisible();

  await site.stopServers();
  await expect(page.getByText("Lost the cluster")).toBeVisible();
  await serve(new URL(url).port);
  await expect(topic.getByText("gaps: 1")).toBeVisible();
  await expect(page.getByText("Lost the cluster")).toHaveCount(0);
  await write(page, "22");
  await expect(topic.getByRole("link", { name: "22" })).toBeVisible();
});

test("the header names the caller's tenant", async ({ page }) => {
  await page.route("**/console/about", async (route) =>
    route.fulfill({ json: { ...(await (await route.fetch()).json()), tenant: "<b>shop" } }),
  );
  await page.goto(`${url}#token=${OPERATOR}`);
  await expect(page.getByRole("banner")).toContainText("tenant <b>shop");
});
