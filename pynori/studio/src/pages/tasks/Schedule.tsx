// A field for a cron expression. It offers common schedules, and describes the chosen one in words.
import { Field } from "../../parts/Field";

const DAYS = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];
const USUAL = ["* * * * *", "*/10 * * * *", "0 * * * *", "0 */6 * * *", "0 2 * * *", "0 2 * * 0"];

/** Describes a common cron expression in words, and returns undefined for any other. */
export function inWords(cron: string): string | undefined {
  const text = cron.trim().replace(/\s+/g, " ");
  const [isMinutes, minutes] = /^\*(?:\/(\d+))? \* \* \* \*$/.exec(text) ?? [];
  if (isMinutes) return minutes ? `Every ${minutes} minutes` : "Every minute";
  const [, hours] = /^0 \*\/(\d+) \* \* \*$/.exec(text) ?? [];
  if (hours) return `Every ${hours} hours`;
  const [, minute, hour, day] = /^([0-5]?\d) (\*|[01]?\d|2[0-3]) \* \* ([*0-7])$/.exec(text) ?? [];
  if (!minute || (hour === "*" && day !== "*")) return undefined;
  if (hour === "*") return Number(minute) ? `Every hour, at minute ${minute}` : "Every hour";
  return `Every ${DAYS[Number(day)] ?? "day"} at ${hour.padStart(2, "0")}:${minute.padStart(2, "0")}`;
}

/** Shows a list of common schedules beside the cron expression. `none` is the label for having no schedule. */
export function Schedule(props: {
  label: string;
  value?: string | null;
  none?: string;
  onChange: (value: string | null) => void;
}) {
  const { label, none = "Never", onChange } = props;
  const value = props.value ?? "";
  const options = [...new Set([...USUAL, value])]
    .filter(Boolean)
    .map((cron) => [cron, inWords(cron) ?? "As the expression says"] as const);
  return (
    <div class="columns">
      <Field
        label={label}
        value={value}
        options={[["", none], ...options]}
        onChange={(chosen) => onChange(chosen || null)}
      />
      <Field
        label={`${label}, as a cron expression`}
        value={value}
        placeholder="minute hour day month weekday"
        onChange={(typed) => onChange(typed || null)}
      />
    </div>
  );
}
