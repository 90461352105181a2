// Small pieces that every page uses.

import type { ComponentChildren, VNode } from "preact";
import type { ApiError, Json } from "../api";
import { cut, jsonText } from "../format";

interface CardProps {
  title: string;
  tools?: ComponentChildren;
  children: ComponentChildren;
}

export function Card({ title, tools, children }: CardProps): VNode {
  return (
    <section class="card" aria-label={title}>
      <div class="card-head">
        <h2>{title}</h2>
        <div class="tools">{tools}</div>
      </div>
      {children}
    </section>
  );
}

export function Stats({ of }: { of: Record<string, string> }): VNode {
  return (
    <dl class="stats">
      {Object.entries(of).map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

export function Problem({ error }: { error?: ApiError }): VNode | null {
  return error ? (
    <p class="notice bad" role="alert">
      {error.message}
    </p>
  ) : null;
}

export function Hint({ children }: { children: ComponentChildren }): VNode {
  return <p class="hint">{children}</p>;
}

export function Badge({ tone, children }: { tone: "good" | "warn" | "bad" | "plain"; children: ComponentChildren }): VNode {
  return <span class={`badge ${tone}`}>{children}</span>;
}

/** A field of a wide actor can have thousands of values. */
const VALUE_CHARS_MAX = 2000;

export function Fields({ of }: { of: Json }): VNode {
  const text = (value: Json): string => cut(typeof value === "string" ? value : jsonText(value), VALUE_CHARS_MAX);
  return (
    <dl class="fields">
      {Object.entries(of ?? {}).map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{text(value)}</dd>
        </div>
      ))}
    </dl>
  );
}

interface ChoiceProps {
  label: string;
  options: string[];
  value: string;
  onChange: (value: string) => void;
}

export function Choice({ label, options, value, onChange }: ChoiceProps): VNode {
  return (
    <label class="inline">
      {label}
      <select value={value} onChange={(event) => onChange(event.currentTarget.value)}>
        {options.map((option) => (
          <option key={option} value={option}>
            {option}
          </option>
        ))}
      </select>
    </label>
  );
}

interface SliderProps {
  label: string;
  max: number;
  value: number;
  onChange: (value: number) => void;
}

export function Slider({ label, max, value, onChange }: SliderProps): VNode {
  return (
    <label class="inline slider">
      {label}
      <input type="range" min={0} max={max} value={value} onInput={(event) => onChange(event.currentTarget.valueAsNumber)} />
    </label>
  );
}
