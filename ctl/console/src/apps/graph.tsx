// What the two drawings of graphs share.

import type { ComponentChildren, VNode } from "preact";
import { useState } from "preact/hooks";

interface DrawingProps {
  name: string;
  /** Left, top, width and height. */
  box: number[];
  children: ComponentChildren;
}

export function Drawing({ name, box, children }: DrawingProps): VNode {
  const [isEnlarged, setEnlarged] = useState(false);
  return (
    <div class={isEnlarged ? "scroll enlarged" : "scroll"}>
      <button class="enlarge" aria-pressed={isEnlarged} onClick={() => setEnlarged(!isEnlarged)}>
        {isEnlarged ? "Fit" : "Enlarge"}
      </button>
      <svg class="graph" viewBox={box.join(" ")} style={{ maxWidth: `${1.2 * box[2]}px` }} role="group" aria-label={name}>
        <marker
          id="arrow"
          viewBox="0 0 10 10"
          refX="8"
          refY="5"
          markerWidth="11"
          markerHeight="11"
          markerUnits="userSpaceOnUse"
          orient="auto"
        >
          <path d="M0 0L10 5L0 10z" />
        </marker>
        {children}
      </svg>
    </div>
  );
}

interface VertexProps {
  name: string;
  at: { x: number; y: number };
  isChosen: boolean;
  onChoose: () => void;
  children: ComponentChildren;
}

export function Vertex({ name, at, isChosen, onChoose, children }: VertexProps): VNode {
  const onKeyDown = (event: KeyboardEvent): void => {
    if (event.key !== "Enter" && event.key !== " ") return;
    event.preventDefault();
    onChoose();
  };
  return (
    <g
      class={isChosen ? "node chosen" : "node"}
      transform={`translate(${at.x} ${at.y})`}
      role="button"
      aria-label={name}
      aria-pressed={isChosen}
      {...{ tabindex: 0 }}
      onClick={onChoose}
      onKeyDown={onKeyDown}
    >
      <title>{name}</title>
      {children}
    </g>
  );
}
