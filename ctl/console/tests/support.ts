// Real processes for the tests, and a page that fails its test on any error or request to another host.
//
// RINGFLEET names `ringfleet-under-test`. With FRESH=1 the browser gets the last `npm run build` in place of the embedded bundle.

import AxeBuilder from "@axe-core/playwright";
import { test as base, expect, type Page } from "@playwright/test";
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";

const BINARY = resolve(process.env.RINGFLEET ?? "../../target/debug/ringfleet-under-test");

/** A folder with its own contexts, and the processes that were started in it. */
export class Site {
  readonly folder = mkdtempSync(join(tmpdir(), "ringfleet-console-"));
  private readonly options = {
    cwd: this.folder,
    env: { ...process.env, HOME: this.folder, XDG_CONFIG_HOME: this.folder, XDG_DATA_HOME: this.folder },
  };
  private readonly children: ChildProcess[] = [];

  write(name: string, text: string): void {
    writeFileSync(join(this.folder, name), text);
  }

  run(...words: string[]): string {
    return execFileSync(BINARY, words, { ...this.options, encoding: "utf8", stdio: "pipe" });
  }

  /** Starts a command that runs until it is given to `stop`, or until the servers are stopped. */
  start(...words: string[]): ChildProcess {
    const child = spawn(BINARY, words, { ...this.options, stdio: "ignore" });
    this.children.push(child);
    return child;
  }

  /** Starts a server, and gives the address that it says to open. */
  async serve(...words: string[]): Promise<string> {
    const child = spawn(BINARY, words, { ...this.options, stdio: ["ignore", "pipe", "ignore"] });
    this.children.push(child);
    for await (const line of createInterface(child.stdout)) if (line.startsWith("open ")) return line.slice(5);
    throw new Error(`${words.join(" ")} has ended`);
  }

  /** Interrupts each process that still runs, and expects it to end in order. */
  async stop(...children: ChildProcess[]): Promise<void> {
    for (const child of children) if (child.kill("SIGINT")) expect(await once(child, "exit")).toEqual([0, null]);
  }

  async stopServers(): Promise<void> {
    await this.stop(...this.children.splice(0));
  }

  async close(): Promise<void> {
    await this.stopServers();
    rmSync(this.folder, { recursive: true });
  }
}

export const test = base.extend({
  page: async ({ page }, use) => {
    const faults: string[] = [];
    page.on("pageerror", (error) => faults.push(error.stack ?? error.message));
    page.on("console", (line) => /Content Security|Trusted/.test(line.text()) && faults.push(line.text()));
    page.on("request", (request) => new URL(request.url()).hostname !== "127.0.0.1" && faults.push(request.url()));
    for (const name of process.env.FRESH ? ["", "console.js", "console.css", "icon.svg"] : []) {
      const path = `../gateway/assets/${name || "index.html"}`;
      await page.route(`**/console/${name}`, async (route) => {
        const headers = { "content-security-policy": (await route.fetch()).headers()["content-security-policy"] };
        await route.fulfill({ path, headers });
      });
    }
    await use(page);
    expect(faults).toEqual([]);
  },
});

/** The text of each box that is wider inside than outside. It runs in the browser. */
function clipped(): string[] {
  const boxes = [...document.querySelectorAll<HTMLElement>(".card, .scroll, .stats div, nav")];
  return boxes.filter((box) => box.scrollWidth > box.clientWidth + 1).map((box) => box.innerText.slice(0, 80));
}

/** Takes screenshots on a laptop in the light and on a phone in the dark. In both, nothing may overflow or be inaccessible. */
export async function look(page: Page, name: string): Promise<void> {
  for (const [colorScheme, width] of [
    ["dark", 390],
    ["light", 1280],
  ] as const) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ width, height: 768 });
    await expect.poll(() => page.evaluate(() => document.documentElement.scrollWidth)).toBeLessThanOrEqual(width);
    await expect
      .configure({ soft: true })
      .poll(() => page.evaluate(clipped), { message: `${name} at ${width} pixels`, timeout: 10_000 })
      .toEqual([]);
    const { violations } = await new AxeBuilder({ page }).setLegacyMode().withTags(["wcag2a", "wcag2aa"]).analyze();
    expect.soft(violations.map((it) => `${name}, ${it.id}: ${it.nodes[0].html}`)).toEqual([]);
    await page.screenshot({ path: `${process.env.SCREENSHOTS ?? "test-results"}/${name}-${colorScheme}.png`, fullPage: true });
  }
}

/** A document of a YAML file. */
export function manifest(name: string, type: string, rest: string): string {
  return `---\n{apiVersion: ringfleet.io/v1alpha1, kind: ActorSet, metadata: {name: ${name}}, spec: {type: ${type}, keys: hashed, ${rest}}}\n`;
}

/** Follows a link with the keyboard. */
export function go(page: Page, name: string): Promise<void> {
  return page.getByRole("link", { name, exact: true }).first().press("Enter");
}

export function card(page: Page, name: string): ReturnType<Page["getByRole"]> {
  return page.getByRole("region", { name, exact: true });
}

export function stat(page: Page, name: string): ReturnType<Page["locator"]> {
  return page.locator(`.stats dt:text-is("${name}") + dd`);
}
