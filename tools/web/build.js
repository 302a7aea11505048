// Builds the web client into dist/ and the admin page into dist-admin/. An argument names another parent directory.
//
// The output depends only on the sources and the lock file. It has no times or paths, so that CI can rebuild it and
// compare it with the committed files.

import { build } from "esbuild";
import { createHash } from "node:crypto";
import { appendFile, copyFile, readdir, readFile } from "node:fs/promises";
import { basename, join, resolve } from "node:path";
import process from "node:process";
import { fileURLToPath } from "node:url";

const root = import.meta.dirname;
const outdir = resolve(process.argv[2] ?? root, "dist");
const options = {
  absWorkingDir: root,
  outdir,
  bundle: true,
  minify: true,
  legalComments: "none",
  charset: "utf8",
  target: ["chrome123", "firefox128", "safari17.5"],
  logLevel: "warning",
  // The linked SDK has its own copy of the package, whose signals the app's components would not follow.
  alias: { "@preact/signals-core": "@preact/signals-core" },
};

/** Leaves each `import()` to the browser. Its module is one of `src/lazy/`, which are built as scripts of their own. */
const lazyImports = {
  name: "lazy-imports",
  setup(bundler) {
    bundler.onResolve({ filter: /\/lazy\// }, ({ kind, path }) =>
      kind === "dynamic-import" ? { path: `./${basename(path, ".ts")}.js`, external: true } : undefined,
    );
  },
};

await buildPage("src", "src/styles/index.css", outdir);
await buildPage("src/admin", "src/admin/admin.css", `${outdir}-admin`);
await buildScript("src/lazy/markdown.ts", join(outdir, "markdown.js"));
await buildScript("src/lazy/emoji.ts", join(outdir, "emoji.js"), { EMOJI: JSON.stringify(await listEmoji()) });
await appendFile(join(outdir, "emoji.js"), await listLicences(["node_modules/emojibase-data"]));
await buildScript("src/lazy/keys.ts", join(outdir, "keys.js"));
await copyFile(fileURLToPath(import.meta.resolve("skein-client/keys.wasm")), join(outdir, "keys.wasm"));
for (const name of ["app.webmanifest", "icon-192.png", "icon-512.png"])
  await copyFile(join(root, "src", name), join(outdir, name));

const hash = createHash("sha256");
for (const name of ["index.html", "app.js", "app.css", "icon.svg", "markdown.js", "emoji.js", "keys.js", "keys.wasm"])
  hash.update(await readFile(join(outdir, name)));
const define = { BUILD_HASH: JSON.stringify(hash.digest("hex").slice(0, 16)) };
await buildScript("src/worker/sw.ts", join(outdir, "sw.js"), define, "iife");

/** Builds the page whose `main.tsx` and `index.html` are in the directory `sources`. */
async function buildPage(sources, styles, outdir) {
  await buildScript(`${sources}/main.tsx`, join(outdir, "app.js"));
  await build({ ...options, outdir, entryPoints: { app: styles } });
  await copyFile(join(root, sources, "index.html"), join(outdir, "index.html"));
  await copyFile(join(root, "src/icon.svg"), join(outdir, "icon.svg"));
}

async function buildScript(source, outfile, define = {}, format = "esm") {
  const files = { entryPoints: [source], outdir: undefined, outfile };
  const script = await build({ ...options, ...files, define, format, metafile: true, plugins: [lazyImports] });
  const { inputs } = Object.values(script.metafile.outputs)[0];
  await appendFile(outfile, await listLicences(Object.keys(inputs)));
}

/** Lists the emoji in the form that `src/lazy/emoji.ts` declares. */
async function listEmoji() {
  const read = async (language) =>
    JSON.parse(await readFile(join(root, "node_modules/emojibase-data", language, "data.json"), "utf8"));
  const chinese = new Map((await read("zh")).map((entry) => [entry.hexcode, entry]));
  // Group 2 has parts of emoji, such as the skin tones. Many systems have no pictures for versions after 15.1 yet.
  const entries = (await read("en")).filter(
    ({ group, version }) => group !== undefined && group !== 2 && version <= 15.1,
  );
  // Emojibase adds a variation selector that keyboards leave out, which would make 👍 two different reactions.
  const spell = ({ emoji }) => emoji.replace(/^(\p{Emoji_Presentation})\ufe0f$/u, "$1");
  return entries
    .sort((a, b) => a.order - b.order)
    .map((entry) => {
      const { label, tags = [] } = chinese.get(entry.hexcode);
      const tones = entry.skins?.filter(({ tone }) => typeof tone === "number").map(spell);
      const keywords = [...(entry.tags ?? []), ...tags].join(" ");
      return [spell(entry), entry.group, entry.label, label, keywords, ...(tones ? [tones] : [])];
    });
}

/** Returns a comment with the licence of each package that one of these source files belongs to. */
async function listLicences(sources) {
  const directories = sources.flatMap((path) => /^.*node_modules\/(@[^/]+\/)?[^/]+/.exec(path)?.[0] ?? []);
  const notices = await Promise.all([...new Set(directories)].map((path) => readLicence(join(root, path))));
  if (notices.length === 0) return "";
  return `/*! This file includes the following packages.\n\n${notices.sort().join("\n\n")}\n*/\n`;
}

async function readLicence(directory) {
  const { name, version, license } = JSON.parse(await readFile(join(directory, "package.json"), "utf8"));
  const file = (await readdir(directory)).find((entry) => entry.startsWith("LICENSE"));
  const text = file ? await readFile(join(directory, file), "utf8") : "";
  return `=== ${name} ${version}: ${license}\n\n${text}`.trim();
}
