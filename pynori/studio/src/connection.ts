// Tracks whether the node responds. It polls the node's health, and does so at once when another request gets no response.
import { signal } from "@preact/signals";
import { ask, failedRequests, refresh } from "./server";
import { type Health, health, isEmbedded } from "./session";

const POLL_MS = 5_000;
const RETRY_MS = 1_000;
const PATIENCE_MS = 15_000;

export const isConnected = signal(true);

/**
 * Polls the node for as long as the page is open, updates `isConnected`, and refreshes the page when the node is back.
 */
export async function watchConnection(): Promise<never> {
  let wake = () => {};
  // A failed request ends the pause between polls, unless the node is already known to be unreachable.
  failedRequests.subscribe(() => isConnected.peek() && wake());
  for (let isFirst = true; ; isFirst = false) {
    if (isFirst || !document.hidden) {
      const call = { path: isEmbedded.value ? "build/version" : "health", acceptedStatus: 503 };
      const { value, isUnreachable } = await ask<Health | { PynoriVersion: string } | { Message: string }>(
        call,
        AbortSignal.timeout(PATIENCE_MS),
      );
      if (value && "problems" in value) health.value = value; // a server that is stopping responds with an error
      if (!isUnreachable && !isConnected.value) refresh();
      isConnected.value = !isUnreachable;
    }
    await new Promise<void>((resolve) => {
      wake = resolve;
      setTimeout(resolve, isConnected.value ? POLL_MS : RETRY_MS);
    });
  }
}
