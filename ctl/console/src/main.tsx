// Signs in, then starts the console.

import { render, type VNode } from "preact";
import { useState } from "preact/hooks";
import "uplot/dist/uPlot.min.css";
import { type ApiError, token } from "./api";
import { useGet } from "./hooks";
import { type About, Shell } from "./shell";
import "./style.css";
import { Card, Problem } from "./ui/parts";

function SignIn({ refusal }: { refusal?: ApiError }): VNode {
  const [typed, setTyped] = useState("");
  const onSubmit = (event: Event): void => {
    event.preventDefault();
    token.keep(typed.trim());
    location.reload();
  };
  return (
    <Card title="Sign in">
      {token.read() && (
        <p class="notice bad" role="alert">
          The gateway does not accept this token: {refusal?.message}
        </p>
      )}
      <form class="row" onSubmit={onSubmit}>
        <label class="inline grow">
          Token
          <input type="password" required pattern="[ -~]+" onInput={(event) => setTyped(event.currentTarget.value)} />
        </label>
        <button class="primary">Sign in</button>
      </form>
    </Card>
  );
}

function Console(): VNode {
  const { data, error } = useGet<About>("/console/about", 5000);
  const isRefused = error?.isRefusal;
  if (data && !isRefused) return <Shell about={data} gatewayError={error} />;
  return (
    <main class="narrow">
      <h1>Ringfleet</h1>
      {isRefused ? <SignIn refusal={error} /> : <Problem error={error} />}
    </main>
  );
}

/** `demo --serve` prints an address with a token. It must not stay in the address bar. */
function takeToken(): boolean {
  const given = /^#token=([!-~]+)$/.exec(location.hash)?.[1];
  if (!given) return false;
  token.keep(given);
  history.replaceState(null, "", location.pathname);
  return true;
}

takeToken();
addEventListener("hashchange", () => takeToken() && location.reload());
render(<Console />, document.body);
