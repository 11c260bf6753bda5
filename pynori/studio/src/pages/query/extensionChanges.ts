// Says in words what a patch would do to attachments, counters and time series.
import type { Json } from "../../json";

/** One call of the script, as the route `queries/try` lists it. */
export interface ExtensionChange {
  Action: string;
  DocumentId: string;
  Name: string;
  Arguments: Json[];
}

const FIRST_TIME = Date.parse("0001-01-01T00:00:00.000Z");
const LAST_TIME = Date.parse("9999-12-31T23:59:59.999Z");

/** Writes the milliseconds since 1970 as a timestamp, or `otherwise` for the open end of a range. */
function timeOf(milliseconds: Json, otherwise = "") {
  const time = Number(`${milliseconds}`);
  const isOpenEnd = time <= FIRST_TIME || time >= LAST_TIME;
  return isOpenEnd && otherwise ? otherwise : new Date(time).toISOString();
}

function sentenceOf({ Action, DocumentId, Name, Arguments: [first, second] }: ExtensionChange): string {
  const subject = `${Name} of ${DocumentId}`;
  switch (Action) {
    case "incrementCounter":
      return `It would add ${first} to the counter ${subject}.`;
    case "deleteCounter":
      return `It would delete the counter ${subject}.`;
    case "deleteAttachment":
      return `It would delete the attachment ${subject}.`;
    case "copyAttachment":
      return `It would store the attachment ${subject}, as a copy of ${second} of ${first}.`;
    case "copyMissingAttachment":
      return `It would NOT store the attachment ${subject}, because ${first} has no attachment ${second} at that step.`;
    case "del":
      return `It would delete ${DocumentId} if it exists at that step, with its attachments, counters and time series.`;
    case "appendSeries":
      return `It would set the entry at ${timeOf(first)} in the time series ${subject} to ${second}.`;
    case "incrementSeries":
      return `It would add ${second} to the entry at ${timeOf(first)} in the time series ${subject}.`;
    case "deleteSeries":
      return `It would delete the time series ${subject} from ${timeOf(first, "its start")} to ${timeOf(second, "its end")}.`;
    default:
      return `It would call ${Action} on ${subject}.`;
  }
}

const SENTENCES_MAX = 200;

export function sentencesOf(changes: ExtensionChange[]): string[] {
  const sentences = changes.slice(0, SENTENCES_MAX).map(sentenceOf);
  if (changes.length > SENTENCES_MAX)
    sentences.push(`It would make ${changes.length - SENTENCES_MAX} more such changes.`);
  return sentences;
}
