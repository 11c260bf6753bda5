// The editor of JSON, JavaScript and RQL. It is in a shadow root, where CodeMirror styles it by a constructed style
// sheet: the page's Content-Security-Policy refuses the style element that it would add otherwise.
import {
  acceptCompletion,
  autocompletion,
  type CompletionSource,
  closeBrackets,
  closeBracketsKeymap,
  closeCompletion,
} from "@codemirror/autocomplete";
import { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
import { bracketMatching, foldGutter, foldKeymap, foldService } from "@codemirror/language";
import { linter, setDiagnostics } from "@codemirror/lint";
import { searchKeymap } from "@codemirror/search";
import { Annotation, Compartment, EditorState, type Extension } from "@codemirror/state";
import { EditorView, keymap, lineNumbers, placeholder } from "@codemirror/view";
import { useContext, useLayoutEffect, useRef } from "preact/hooks";
import { jsonProblem, type Mark, pretty } from "../jsonText";
import { ReportEdit } from "../unsaved";
import { highlighting, type Language } from "./languages";

export interface EditorProps {
  label: string;
  language: Language;
  value: string;
  /** Without it the text is read-only. */
  onChange?: (value: string) => void;
  /** Is called on Ctrl+Enter and Ctrl+S. */
  onSubmit?: () => void;
  placeholder?: string;
  /** An error to underline. JSON is checked without it. */
  mark?: Mark;
  complete?: CompletionSource;
  /** Makes the editor fill the remaining height instead of growing with its text. */
  fills?: boolean;
  /** It gets the focus when it is first drawn. */
  takesFocus?: boolean;
  /** The least height, in lines. */
  lines?: number;
}

const THEME = EditorView.theme({
  "&": { flex: "1", minWidth: "0", color: "var(--text)" },
  "&.cm-focused": { outline: "none" },
  ".cm-scroller": { font: "var(--code)", overflow: "auto" },
  ".cm-content": { padding: "8px 0", caretColor: "var(--text)" },
  ".cm-gutters": { background: "var(--page)", color: "var(--quiet)", border: "0" },
  ".cm-foldPlaceholder": { background: "var(--hover)", color: "var(--quiet)", border: "0", padding: "0 6px" },
  ".cm-placeholder": { color: "var(--quiet)" },
  ".cm-tooltip, .cm-panels": { background: "var(--surface)", color: "var(--text)", border: "1px solid var(--line)" },
  ".cm-tooltip.cm-tooltip-autocomplete > ul > li[aria-selected]": {
    background: "var(--accent)",
    color: "var(--surface)",
  },
  ".cm-textfield, .cm-button": { background: "var(--surface)", color: "var(--text)", font: "inherit" },
});

// Typing over coloured text makes Chromium keep the colour by a style attribute, which the policy refuses with an error.
const TYPING_OVER = EditorView.domEventHandlers({
  beforeinput({ inputType, data }, view) {
    const { from, to } = view.state.selection.main;
    if (inputType !== "insertText" || data === null || from === to || view.state.readOnly) return false;
    const typed = () =>
      view.state.update(view.state.replaceSelection(data), { userEvent: "input.type", scrollIntoView: true });
    if (!view.state.facet(EditorView.inputHandler).some((handle) => handle(view, from, to, data, typed)))
      view.dispatch(typed());
    return true;
  },
});

const HISTORY = new Compartment();
const FROM_OUTSIDE = Annotation.define<boolean>();

const FOLD_LINES_MAX = 20_000; // that are searched for the end of an object or array

// A line that opens a bracket folds up to the next one that is indented no deeper.
const FOLDING = [
  foldGutter(),
  foldService.of(({ doc }, start, end) => {
    const { text, number } = doc.lineAt(start);
    if (!"[{".includes(text.at(-1) ?? "-")) return null;
    const depth = text.search(/\S/);
    let from = end + 1;
    for (const line of doc.iterLines(number + 1, Math.min(doc.lines, number + FOLD_LINES_MAX) + 1)) {
      const indent = line.search(/\S/);
      if (indent >= 0 && indent <= depth) return "]}".includes(line[indent]) ? { from: end, to: from + indent } : null;
      from += line.length + 1;
    }
    return null;
  }),
];

/** Converts a mark to CodeMirror's form, with its range kept within a text of this length. */
const diagnosticsOf = (mark: Mark | undefined, length: number) =>
  !mark
    ? []
    : [
        {
          from: Math.max(0, Math.min(mark.from, length - 1)),
          to: Math.min(mark.to ?? mark.from + 1, length),
          severity: "error" as const,
          message: mark.message,
        },
      ];

/** Configures CodeMirror. `now` always holds the latest props, so that the handlers never call outdated callbacks. */
function extensionsOf(now: { current: EditorProps }, onText: (text: string) => void): Extension[] {
  const { label, language, onChange, complete } = now.current;
  const submit = (view: EditorView) => {
    closeCompletion(view);
    now.current.onSubmit?.();
    return Boolean(now.current.onSubmit);
  };
  // A list that arrives after the focus has left would stay open.
  const offer: CompletionSource = async (context) => {
    const found = await now.current.complete!(context);
    return context.view?.hasFocus ? found : null;
  };
  return [
    THEME,
    TYPING_OVER,
    lineNumbers(),
    HISTORY.of(history()),
    bracketMatching(),
    closeBrackets(),
    highlighting(language),
    EditorView.lineWrapping,
    now.current.fills ? FOLDING : [],
    placeholder(now.current.placeholder ?? ""),
    EditorState.readOnly.of(!onChange),
    EditorView.contentAttributes.of({ "aria-label": label, tabindex: "0" }),
    complete ? autocompletion({ override: [offer], icons: false }) : [],
    language !== "json" || !onChange
      ? []
      : linter(
          ({ state: { doc } }) => diagnosticsOf(doc.length ? jsonProblem(doc.toString()) : undefined, doc.length),
          { delay: 300 },
        ),
    keymap.of([
      { key: "Mod-Enter", run: submit },
      { key: "Mod-s", run: submit },
      { key: "Tab", run: acceptCompletion },
      ...closeBracketsKeymap,
      ...defaultKeymap,
      ...historyKeymap,
      ...searchKeymap,
      ...foldKeymap,
    ]),
    EditorView.updateListener.of(({ docChanged, transactions, state }) => {
      const isFromOutside = transactions.some((transaction) => transaction.annotation(FROM_OUTSIDE));
      if (docChanged && !isFromOutside) onText(state.doc.toString());
    }),
  ];
}

/** Shows a text that the user has not typed. Only what differs is replaced, so the cursor and the scroll position stay. */
function replaceText(view: EditorView, value: string, language: Language): void {
  const before = view.state.doc.toString();
  const after = view.state.toText(value).toString(); // with CodeMirror's line ends
  if (after === before) return;
  const shortest = Math.min(before.length, after.length);
  let [from, tail] = [0, 0];
  while (from < shortest && before[from] === after[from]) from++;
  while (from + tail < shortest && before[before.length - 1 - tail] === after[after.length - 1 - tail]) tail++;
  view.dispatch({
    changes: { from, to: before.length - tail, insert: after.slice(from, after.length - tail) },
    annotations: FROM_OUTSIDE.of(true),
  });
  const isOnlyFormatted = language === "json" && !jsonProblem(before) && pretty(before) === after;
  if (isOnlyFormatted) return;
  // The text may be someone else's version, or the next item of a list. An undo would put the old text in its place,
  // and the save would meet no conflict. CodeMirror forgets its history only when that is removed and added again.
  view.dispatch({ effects: HISTORY.reconfigure([]) });
  view.dispatch({ effects: HISTORY.reconfigure(history()) });
}

/** Shows a CodeMirror editor and keeps its text equal to `value`. */
export function CodeEditor(props: EditorProps) {
  const { value, mark, language, fills, lines = 3 } = props;
  const host = useRef<HTMLDivElement>(null);
  const view = useRef<EditorView | undefined>(undefined);
  // This is the text in the editor. It tells the user's own edits from changes of `value` that come from outside.
  const shown = useRef(value);
  const now = useRef(props);
  now.current = props;
  const reportEdit = useContext(ReportEdit);

  useLayoutEffect(() => {
    const root = host.current!.shadowRoot ?? host.current!.attachShadow({ mode: "open" });
    const extensions = extensionsOf(now, (text) => {
      if (text === shown.current || !now.current.onChange) return;
      shown.current = text;
      reportEdit();
      now.current.onChange(text);
    });
    shown.current = value;
    view.current = new EditorView({ doc: value, extensions, root, parent: root });
    if (props.takesFocus && document.activeElement?.matches("main, body")) view.current.focus();
    return () => view.current!.destroy();
  }, [language, Boolean(props.onChange)]);

  useLayoutEffect(() => {
    if (value === shown.current) return;
    shown.current = value;
    replaceText(view.current!, value, language);
  }, [value]);

  useLayoutEffect(() => {
    const { state } = view.current!;
    if (language !== "json") view.current!.dispatch(setDiagnostics(state, diagnosticsOf(mark, state.doc.length)));
  }, [mark?.from, mark?.to, mark?.message]);

  // A line is about 21 pixels high, and 18 more leave room for the padding.
  return <div ref={host} class={fills ? "code fills" : "code"} style={{ minHeight: `${lines * 21 + 18}px` }} />;
}
