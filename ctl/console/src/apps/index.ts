// The pages of `demo --serve`. They reach their actors through the routes below /v1, as any page can. What the actors do not know, such
// as the names behind their numbers, is below /console/data.

import type { FunctionComponent } from "preact";
import { AlertsPage } from "./alerts";
import { LessonPage } from "./lesson";
import { NetworkPage } from "./network";
import { ProcessPage } from "./process";
import { WavePage } from "./wave";

export const APPLICATIONS: Record<string, Record<string, { title: string; Page: FunctionComponent }>> = {
  wavesim: { wave: { title: "Wave", Page: WavePage }, lesson: { title: "Lesson", Page: LessonPage } },
  txmon: { alerts: { title: "Alerts", Page: AlertsPage } },
  procint: { process: { title: "Process", Page: ProcessPage } },
  accnet: { network: { title: "Network", Page: NetworkPage } },
};
