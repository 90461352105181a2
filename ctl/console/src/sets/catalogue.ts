// The sets, with their messages and topics, as /openapi.json describes them.

import { call } from "../api";
import type { Schema } from "../ui/form";

export interface SetType {
  name: string;
  messages: Record<string, Schema>;
  topics: string[];
}

interface Document {
  paths: Record<string, { post?: { requestBody?: { content: Record<string, { schema: Schema }> } } }>;
  components: { schemas: Record<string, Schema & { const?: string; enum?: string[] }> };
}

export async function catalogue(): Promise<SetType[]> {
  const { paths, components } = await call<Document>("/openapi.json");
  const resolve = (schema?: Schema): Schema => components.schemas[schema?.$ref?.split("/").at(-1) ?? ""] ?? {};
  const sets = new Map<string, SetType>();
  // Sorted, so each set's own path comes before those of its messages, and topics come last.
  for (const path of Object.keys(paths).sort()) {
    const [, , kind, name, , key, verb, message] = path.split("/");
    if (kind === "sets" && key === "{key}" && !verb) sets.set(name, { name, messages: {}, topics: [] });
    const set = sets.get(name);
    if (set && verb === "ask") set.messages[message] = resolve(paths[path].post?.requestBody?.content["application/json"].schema);
    if (kind !== "topics" || path.split("/").length > 4) continue;
    for (const event of components.schemas[`topics.${name}.event`]?.anyOf ?? []) {
      sets.get((event.properties?.set as { const?: string } | undefined)?.const ?? "")?.topics.push(name);
    }
  }
  return [...sets.values()];
}
