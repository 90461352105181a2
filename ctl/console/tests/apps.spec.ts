import { expect, type Page } from "@playwright/test";
import { card, look, Site, stat, test } from "./support";

let site: Site;
test.beforeEach(() => void (site = new Site()));
test.afterEach(() => site.close());

async function serve(page: Page, app: string, ...flags: string[]): Promise<void> {
  await page.goto(
    await site.serve("demo", "--app", app, "--serve", "0", "--nodes", "1", "--coordinators", "1", "--devices", "cpu", ...flags),
  );
}

test("the process graph counts every event, and a deviation leads to its case", async ({ page }) => {
  await serve(page, "procint", "--span", "1s");
  await expect(stat(page, "Events")).toHaveText(await stat(page, "In the log").innerText());
  await card(page, "Deviations").locator("td button").first().press("Enter");
  await expect(page.getByRole("table", { name: "events" })).toBeVisible();
  await look(page, "procint");
  await page.getByRole("button", { name: "Start" }).press("Enter");
  await expect(page.locator(".faint").first()).toBeAttached();
});

test("deviations name their cases as the file does, and steps outside a learnt model are red", async ({ page }) => {
  const steps = (name: number): string[] => ["Open", name === 40 ? "An activity with a long name that nobody expected" : "Check", "Close"];
  const rows = Array.from({ length: 40 }, (_, at) =>
    steps(at + 1).map((step, second) => `${at + 1},${step},${new Date(Date.UTC(2026, 0, 1, at, 0, second)).toISOString()}\n`),
  );
  site.write("log.csv", `case,activity,time\n${rows.flat().join("")}`);
  await serve(page, "procint", "--span", "1s", "--input", "log.csv");
  await expect(card(page, "Deviations").locator("td button").first()).toHaveText("40");
  await expect(page.locator(".edge.flagged")).toHaveCount(2);
  await look(page, "procint-learnt");
});

test("the network has every flow, and a finding leads to its entries", async ({ page }) => {
  await serve(page, "accnet", "--span", "1s");
  await expect(stat(page, "Flows")).toHaveText(await stat(page, "In the ledger").innerText());
  await page.getByLabel("Filter findings").fill("cycle");
  await page.getByRole("button", { name: "Cycle" }).first().press("Enter");
  await expect(page.getByRole("table", { name: "postings" })).toBeVisible();
  await look(page, "accnet");
  await page.locator(".node.chosen").first().press("Enter");
  await expect(page.getByText("balance", { exact: true })).toBeVisible();
});

test("an edited rule raises alerts of its version, with their evidence", async ({ page }) => {
  await serve(page, "txmon");
  const count = page.getByLabel("velocity_count");
  await count.fill("many");
  await count.press("Enter");
  await expect(card(page, "Rules").getByRole("alert")).toContainText("velocity_count");
  await count.fill("1");
  await count.press("Enter");
  await expect(card(page, "Rules")).toContainText("version 2");
  const row = card(page, "Alerts").locator(`tr:has(td:text-is("Velocity")):has(td:last-child:text-is("2"))`).first();
  await row.getByRole("button").press("Enter");
  await expect(page.getByRole("table", { name: "transactions" })).toBeVisible();
  // Newer alerts push the chosen one down, and the focus goes with it.
  const before = await stat(page, "Alerts").innerText();
  await expect(stat(page, "Alerts")).not.toHaveText(before);
  await expect(page.locator("tr:not(.chosen) :focus")).toHaveCount(0);
  await look(page, "txmon");
  // Without the topic's messages, the alerts can only come from the cases.
  await page.addInitScript(() => {
    const real = fetch;
    window.fetch = async (url, options) =>
      String(url).startsWith("/v1/topics/") ? new Response(new ReadableStream()) : real(url, options);
  });
  await page.reload();
  await expect(row).toBeVisible();
  await expect(count).toHaveValue("1");
});

test("alerts and their evidence name the accounts as the file does", async ({ page }) => {
  const [payer, payee] = ["DE89370400440532013000", "4111111111111111"];
  const rows = Array.from({ length: 40 }, (_, at) => `${Date.UTC(2026, 0, 5, 14, at)},transfer,${payer},${payee},123456789\n`);
  site.write("ledger.csv", `time_ms,kind,payer,payee,cents\n${rows.join("")}`);
  await serve(page, "txmon", "--span", "1s", "--input", "ledger.csv");
  const row = card(page, "Alerts").getByRole("row").filter({ hasText: payer }).first();
  await row.getByRole("button").press("Enter");
  await expect(page.getByRole("table", { name: "transactions" })).toContainText(payee);
  await look(page, "txmon-named");
});

test("the wave travels, and only the race gets a wrong result", async ({ page }) => {
  await serve(page, "wavesim");
  const lit = (): Promise<number> =>
    page.getByLabel("The field").evaluate((canvas: HTMLCanvasElement) => {
      const pixels = canvas.getContext("2d")?.getImageData(0, 0, canvas.width, canvas.height).data ?? [];
      return pixels.filter((red, at) => at % 4 === 0 && red > 120).length;
    });
  await expect.poll(lit, { timeout: 180_000 }).toBeGreaterThan(1500);
  await page.getByRole("button", { name: "Pause" }).press("Enter");
  await look(page, "wavesim");
  await page.getByRole("slider").press("Home");
  await expect.poll(lit).toBeLessThan(1000);
  await page.getByRole("link", { name: "Lesson" }).press("Enter");
  await expect(card(page, "race")).toBeVisible();
  await page.getByRole("slider").press("End");
  await expect(card(page, "race")).toContainText(/\d+ wrong/);
  await expect(page.getByText(/ticks, exact/)).toHaveCount(4);
  await look(page, "lesson");
});
