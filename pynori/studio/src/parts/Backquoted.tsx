// Shows what the server's sentences have between backquotes as code.

const codeAt = (text: string, pattern: RegExp) => (
  <>{text.split(pattern).map((part, index) => (index % 2 ? <code>{part}</code> : part))}</>
);

/** Shows a text that the server has written, such as the advice of an alert. */
export const Backquoted = ({ text }: { text: string }) => codeAt(text, /`([^`]+)`/);

/** Shows a message that may quote users' text. Only commands become code, and other backquotes stay. */
export const WithCommands = ({ text }: { text: string }) => codeAt(text, /`(pynori [^`]+)`/);
