// The active alerts. One poll serves the footer and all pages, so that their counts agree.
import { createContext } from "preact";
import { counted } from "./format";

export interface Alert {
  Id: string;
  /** The kind and the subject, such as "index/Orders". */
  Key: string;
  Kind: string;
  Nodes: string[];
  Database: string | null;
  Severity: string;
  State: string;
  Text: string;
  Advice: string;
  Since: string;
}

export const ActiveAlerts = createContext<Alert[]>([]);

/** Counts the alerts that are more than hints. Everywhere in the Studio, only these are called alerts. */
export const alertCount = (alerts: Alert[]) => alerts.filter((alert) => alert.Severity !== "hint").length;

/** Returns a text such as "1 alert and 2 hints". */
export function alertSummary(alerts: Alert[]): string {
  const serious = alertCount(alerts);
  const hints = alerts.length - serious;
  return [serious && counted(serious, "alert"), hints && counted(hints, "hint")].filter(Boolean).join(" and ");
}
