// The button that dismisses an alert, for those who may.
import type { Alert } from "../../alerts";
import { Action } from "../../parts/Action";
import { pathOf, post } from "../../server";
import { may } from "../../session";

export function DismissAlert({ alert }: { alert: Alert }) {
  const isAllowed = alert.Database ? may("admin", alert.Database) : may("operator");
  if (alert.State !== "active" || !isAllowed) return null;
  return (
    <Action
      label="Dismiss"
      call={post(pathOf("admin/alerts/dismiss", { id: alert.Id }))}
      done="The alert is hidden until its problem gets worse or comes back."
    />
  );
}
