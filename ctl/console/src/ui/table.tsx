// A table that sorts, filters and pages, so that its length costs the browser nothing.

import type { ComponentChildren, VNode } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { whole } from "../format";
import { useWidth } from "../hooks";
import { Hint } from "./parts";

export interface Column<Row> {
  title: string;
  /** What it sorts and filters by. */
  value: (row: Row) => string | number | null | undefined;
  show?: (row: Row) => ComponentChildren;
  isFigure?: boolean;
}

export function figure<Row>(title: string, value: (row: Row) => number | null | undefined, format = whole): Column<Row> {
  return { title, value, show: (row) => format(value(row)), isFigure: true };
}

interface TableProps<Row> {
  name: string;
  columns: Column<Row>[];
  rows: Row[];
  empty?: string;
  pageRows?: number;
  isChosen?: (row: Row) => boolean;
  /** For rows that move while they are shown, so that the focus stays with its row. */
  idOf?: (row: Row) => string;
}

const TEXTS = new Intl.Collator("en", { numeric: true });

function arrange<Row>(rows: Row[], columns: Column<Row>[], filter: string, by: Column<Row> | undefined, isReversed: boolean): Row[] {
  const has = (row: Row): boolean => columns.some((it) => !it.isFigure && String(it.value(row)).toLowerCase().includes(filter));
  const kept = filter ? rows.filter(has) : rows;
  if (!by) return kept;
  const sorted = kept.toSorted((a, b) =>
    by.isFigure ? Number(by.value(b)) - Number(by.value(a)) : TEXTS.compare(String(by.value(a)), String(by.value(b))),
  );
  return isReversed ? sorted.reverse() : sorted;
}

/** Where the columns do not fit side by side, each row becomes a block of labelled values. */
function Fitted({ children }: { children: ComponentChildren }): VNode {
  const frame = useRef<HTMLDivElement>(null);
  const width = useWidth(frame);
  const [needed, setNeeded] = useState(0);
  const isStacked = width < needed;
  useLayoutEffect(() => {
    if (!isStacked && frame.current && frame.current.scrollWidth > frame.current.clientWidth) setNeeded(frame.current.scrollWidth);
  });
  return (
    <div ref={frame} class={isStacked ? "scroll stacked" : "scroll"}>
      {children}
    </div>
  );
}

export function Table<Row>({ name, columns, rows, empty = "None.", pageRows = 12, isChosen, idOf }: TableProps<Row>): VNode {
  const [order, setOrder] = useState({ at: -1, isReversed: false });
  const [filter, setFilter] = useState("");
  const [wanted, setPage] = useState(0);
  if (rows.length === 0) return <Hint>{empty}</Hint>;
  const all = arrange(rows, columns, filter.toLowerCase(), columns[order.at], order.isReversed);
  const last = Math.max(0, Math.ceil(all.length / pageRows) - 1);
  const page = Math.min(wanted, last);
  const shown = all.slice(page * pageRows, (page + 1) * pageRows);
  const heading = ({ title, isFigure = false }: Column<Row>, at: number): VNode => (
    <th
      key={title}
      class={isFigure ? "figure" : ""}
      aria-sort={order.at !== at ? undefined : isFigure === order.isReversed ? "ascending" : "descending"}
    >
      <button onClick={() => setOrder({ at, isReversed: order.at === at && !order.isReversed })}>{title}</button>
    </th>
  );
  return (
    <>
      <Fitted>
        <table aria-label={name}>
          <thead>
            <tr>{columns.map(heading)}</tr>
          </thead>
          <tbody>
            {shown.map((row, at) => (
              <tr key={idOf?.(row) ?? at} class={isChosen?.(row) ? "chosen" : ""}>
                {columns.map((it) => (
                  <td key={it.title} data-title={it.title} class={it.isFigure ? "figure" : ""}>
                    {(it.show ?? it.value)(row)}
                  </td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </Fitted>
      {(rows.length > pageRows || filter) && (
        <div class="pager">
          <input
            type="search"
            placeholder="Filter"
            aria-label={`Filter ${name}`}
            value={filter}
            onInput={(event) => setFilter(event.currentTarget.value)}
          />
          <span>
            {whole(Math.min(all.length, page * pageRows + 1))}–{whole(page * pageRows + shown.length)} of {whole(all.length)}
          </span>
          <button aria-label={`Previous ${name}`} disabled={page === 0} onClick={() => setPage(page - 1)}>
            ‹
          </button>
          <button aria-label={`Next ${name}`} disabled={page === last} onClick={() => setPage(page + 1)}>
            ›
          </button>
        </div>
      )}
    </>
  );
}
