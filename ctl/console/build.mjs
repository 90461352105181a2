// Bundles the console into the gateway's crate. With --check, fails if the files there are not what the source gives.
import { build } from "esbuild";
import { readFileSync, readdirSync, writeFileSync } from "node:fs";
import { basename } from "node:path";

const ASSETS = "../gateway/assets";

const { outputFiles, metafile } = await build({
  entryPoints: { console: "src/main.tsx" },
  outdir: ASSETS,
  bundle: true,
  minify: true,
  target: "es2022",
  legalComments: "none",
  banner: { js: "// Built from ctl/console. licenses.txt has the licences of the libraries in it." },
  metafile: true,
  write: false,
});

/** @param {string} name */
function licence(name) {
  const folder = `node_modules/${name}`;
  const file = readdirSync(folder).find((file) => /^licen[cs]e/i.test(file));
  if (!file) throw new Error(`${name} has no licence file`);
  const { version } = JSON.parse(readFileSync(`${folder}/package.json`, "utf8"));
  return `==== ${name} ${version}\n\n${readFileSync(`${folder}/${file}`, "utf8").trim()}\n`;
}

const bundled = Object.keys(metafile.inputs).flatMap((path) => /^node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(path)?.[1] ?? []);
// The distributed file of dagre contains graphlib.
const libraries = [...new Set([...bundled, "@dagrejs/graphlib"])].sort();
const files = [
  ...outputFiles.map((file) => [basename(file.path), file.text]),
  ...["index.html", "icon.svg"].map((name) => [name, readFileSync(`src/${name}`, "utf8")]),
  ["licenses.txt", libraries.map(licence).join("\n")],
];
for (const [name, text] of files) {
  if (!process.argv.includes("--check")) writeFileSync(`${ASSETS}/${name}`, text);
  else if (readFileSync(`${ASSETS}/${name}`, "utf8") !== text) throw new Error(`${name} is stale: run \`npm run build\` in ctl/console`);
}
