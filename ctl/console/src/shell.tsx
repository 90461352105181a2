// The frame of every page: navigation, the cluster's health, and the poll that all pages share.

import type { VNode } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { type ApiError, token } from "./api";
import { APPLICATIONS } from "./apps";
import { CheckpointsPage } from "./cluster/checkpoints";
import { ConnectorsPage } from "./cluster/connectors";
import { DeadLettersPage } from "./cluster/deadletters";
import { failedCount, failedText } from "./cluster/failures";
import { NodesPage } from "./cluster/nodes";
import { OverviewPage, type Point } from "./cluster/overview";
import { ShardsPage } from "./cluster/shards";
import { TablesPage } from "./cluster/tables";
import { TypesPage } from "./cluster/uploads";
import type { Failures, Overview } from "./cluster/types";
import { clock } from "./format";
import { POLL_MS, useGet } from "./hooks";
import { SetsPage } from "./sets/list";
import { SetPage } from "./sets/set";
import { Badge, Hint, Problem } from "./ui/parts";

export interface About {
  cluster: string;
  tenant?: string | null;
  page: string | null;
  may_survey: boolean;
  may_send: boolean;
}

/** Ten minutes. */
const POINTS_MAX = 300;
/** Lines are broken where readings are further apart. */
const BREAK_MS = 5 * POLL_MS;
const CLUSTER_TABS = {
  overview: "Overview",
  nodes: "Nodes",
  shards: "Shards",
  sets: "Sets",
  types: "Types",
  tables: "Tables",
  connectors: "Connectors",
  checkpoints: "Checkpoints",
  deadletters: "Dead letters",
};

function useRoute(): string[] {
  const [hash, setHash] = useState(location.hash);
  useEffect(() => {
    const follow = (): void => setHash(location.hash);
    addEventListener("hashchange", follow);
    return () => removeEventListener("hashchange", follow);
  }, []);
  try {
    return hash.split("/").slice(1).map(decodeURIComponent);
  } catch {
    return [];
  }
}

function useHistory(overview?: Overview): Point[] {
  const history = useRef<Point[]>([]);
  const last = history.current.at(-1)?.unix_ms;
  if (overview && overview.unix_ms > (last ?? 0)) {
    const missed = last && overview.unix_ms - last > BREAK_MS ? [{ unix_ms: last + 1 }] : [];
    history.current = [...history.current, ...missed, { ...overview.cluster, unix_ms: overview.unix_ms }].slice(-POINTS_MAX);
  }
  return history.current;
}

function Health({ overview, error }: { overview?: Overview; error?: ApiError }): VNode | null {
  if (error?.isRefusal) return <Problem error={error} />;
  if (error) {
    return (
      <p class="notice bad" role="alert">
        <strong>Lost the cluster:</strong> {error.message}. Trying again.{overview && ` The figures are from ${clock(overview.unix_ms)}.`}
      </p>
    );
  }
  const [first, ...others] = overview ? [...overview.problems, ...overview.warnings, ...overview.scrape_errors] : [];
  if (!first) return <></>;
  return (
    <div class={`notice ${overview?.healthy ? "warn" : "bad"}`} role="status">
      <strong>{overview?.healthy ? "Warning:" : "Unhealthy:"}</strong> {first}
      {others.length > 0 && (
        <details>
          <summary>{others.length} more</summary>
          <ul>
            {others.map((text) => (
              <li key={text}>{text}</li>
            ))}
          </ul>
        </details>
      )}
    </div>
  );
}

export function Shell({ about, gatewayError }: { about: About; gatewayError?: ApiError }): VNode {
  const { data: overview, error = about.may_survey ? undefined : gatewayError } = useGet<Overview>(
    about.may_survey ? "/console/cluster" : null,
    POLL_MS,
  );
  const failures = useGet<Failures[]>(about.may_survey ? "/console/cluster/failures" : null, POLL_MS).data;
  const history = useHistory(overview);
  const own = Object.entries(APPLICATIONS[about.page ?? ""] ?? {});
  const tabs = [...own.map(([id, { title }]) => [id, title]), ...Object.entries(about.may_survey ? CLUSTER_TABS : { sets: "Sets" })];
  const [wanted, set, actor = ""] = useRoute();
  const [tab, title] = tabs.find(([id]) => id === wanted) ?? tabs[0];
  useEffect(() => void (document.title = `${set ?? title} · ${about.cluster} · Ringfleet`), [title, set]);

  const page = (): VNode => {
    const Own = own.find(([id]) => id === tab)?.[1].Page;
    if (Own) return <Own />;
    if (tab === "sets" && set)
      return (
        <SetPage
          key={set}
          name={set}
          actor={actor}
          figures={overview?.sets.find((it) => it.name === set)}
          failures={failures?.filter((it) => it.set === set)}
          maySend={about.may_send}
        />
      );
    if (about.may_survey && !overview) return <Hint>Reading the cluster…</Hint>;
    if (tab === "sets" || !overview) return <SetsPage overview={overview} failures={failures} />;
    if (tab === "nodes") return <NodesPage overview={overview} />;
    if (tab === "shards") return <ShardsPage overview={overview} />;
    if (tab === "types") return <TypesPage />;
    if (tab === "tables") return <TablesPage />;
    if (tab === "connectors") return <ConnectorsPage />;
    if (tab === "checkpoints") return <CheckpointsPage overview={overview} />;
    return tab === "deadletters" ? <DeadLettersPage /> : <OverviewPage overview={overview} history={history} failures={failures} />;
  };
  return (
    <>
      <header>
        <img src="icon.svg" alt="" width={22} height={22} />
        <h1>
          Ringfleet <span>{about.cluster}</span>
        </h1>
        {about.tenant && <Badge tone="plain">tenant {about.tenant}</Badge>}
        {error ? (
          <Badge tone="bad">no contact</Badge>
        ) : (
          overview && <Badge tone={overview.healthy ? "good" : "bad"}>{overview.healthy ? "healthy" : "unhealthy"}</Badge>
        )}
        {!error && failedCount(failures ?? []) > 0 && <Badge tone="warn">failed actors: {failedText(failures)}</Badge>}
        <nav>
          {tabs.map(([id, title]) => (
            <a key={id} href={`#/${id}`} aria-current={id === tab ? "page" : undefined}>
              {title}
            </a>
          ))}
        </nav>
        {token.read() && <button onClick={() => [token.forget(), location.reload()]}>Sign out</button>}
      </header>
      <main>
        <Health overview={overview} error={error} />
        <div class={error ? "page stale" : "page"}>{page()}</div>
      </main>
    </>
  );
}
