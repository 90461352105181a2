// A form made of the JSON Schema of a message or a row. The gateway judges the values.

import type { VNode } from "preact";

export interface Schema {
  $ref?: string;
  type?: string | string[];
  format?: string;
  enum?: string[];
  oneOf?: Schema[];
  anyOf?: Schema[];
  items?: Schema;
  minItems?: number;
  maxItems?: number;
  maxLength?: number;
  properties?: Record<string, Schema>;
  /** In the order of the declaration. */
  required?: string[];
}

/** What the user has typed, by the field's path. */
export type Texts = Record<string, string>;

function fieldsOf(schema: Schema, prefix: string): [string, string, Schema][] {
  return (schema.required ?? []).map((name) => [name, prefix + name, schema.properties?.[name] ?? {}]);
}

function typeName(schema: Schema): string {
  if (schema.type === "array") return `JSON list of ${schema.minItems ? "" : "up to "}${schema.maxItems} × ${typeName(schema.items ?? {})}`;
  if (schema.maxLength !== undefined) return `text, up to ${schema.maxLength} bytes`;
  return (schema.oneOf?.[0] ?? schema).format ?? [schema.type].flat()[0] ?? "";
}

function zero(schema: Schema): string {
  if (schema.properties) return encode(schema, {});
  if (schema.type === "array")
    return `[${Array<string>(schema.minItems ?? 0)
      .fill(zero(schema.items ?? {}))
      .join(",")}]`;
  if (schema.type === "string") return JSON.stringify(schema.enum?.[0] ?? "");
  return schema.type === "boolean" ? "false" : "0";
}

/** Built as text, because a JavaScript number would round a 64-bit integer. An empty field is zero. */
export function encode(schema: Schema, texts: Texts, prefix = ""): string {
  const value = (path: string, field: Schema): string => {
    const text = texts[path] ?? "";
    if (field.properties) return encode(field, texts, `${path}.`);
    if (field.type === "string" && text) return JSON.stringify(text);
    if (!text.trim()) return zero(field);
    if (field.type !== "array")
      return /^(-?(0|[1-9]\d*)(\.\d+)?(e[-+]?\d+)?|true|false)$/.test(text.trim()) ? text : JSON.stringify(text.trim());
    try {
      JSON.parse(text);
      return text;
    } catch {
      throw new RangeError(`${path} is not JSON, such as [1, 2]`);
    }
  };
  return `{${fieldsOf(schema, prefix)
    .map(([name, path, field]) => `${JSON.stringify(name)}:${value(path, field)}`)
    .join(",")}}`;
}

interface InputsProps {
  schema: Schema;
  texts: Texts;
  onChange: (texts: Texts) => void;
  prefix?: string;
}

export function Inputs({ schema, texts, onChange, prefix = "" }: InputsProps): VNode {
  const input = (path: string, field: Schema): VNode => {
    const [value, set] = [texts[path] ?? "", (text: string) => onChange({ ...texts, [path]: text })];
    if (field.type === "boolean")
      return <input type="checkbox" checked={value === "true"} onChange={(event) => set(String(event.currentTarget.checked))} />;
    if (!field.enum)
      return (
        <input
          value={value}
          placeholder={field.type === "string" ? "" : zero(field).slice(0, 24)}
          spellcheck={false}
          onInput={(event) => set(event.currentTarget.value)}
        />
      );
    return (
      <select value={value || field.enum[0]} onChange={(event) => set(event.currentTarget.value)}>
        {field.enum.map((name) => (
          <option key={name}>{name}</option>
        ))}
      </select>
    );
  };
  const row = ([name, path, field]: [string, string, Schema]): VNode =>
    field.properties ? (
      <fieldset key={path}>
        <legend>{name}</legend>
        <Inputs schema={field} texts={texts} onChange={onChange} prefix={`${path}.`} />
      </fieldset>
    ) : (
      <label key={path}>
        <span>
          {name} <small>{field.enum ? "" : typeName(field)}</small>
        </span>
        {input(path, field)}
      </label>
    );
  return <div class="inputs">{fieldsOf(schema, prefix).map(row)}</div>;
}
