// Shows a page of the manual, which is installed with the server.
import { Lexer, type Token, type Tokens } from "marked";
import { useLayoutEffect, useMemo, useRef } from "preact/hooks";
import { FIRST_GUIDE } from "../../guides";
import { Heading, Pending } from "../../parts/basics";
import { link, route } from "../../route";
import { useAnswer } from "../../server";
import { anchorOf } from "./links";
import { drawTokens, manualPath } from "./Markdown";
import "./manual.css";

const headingsOf = (tokens: Token[], depth: number) =>
  tokens.filter((token): token is Tokens.Heading => token.type === "heading" && token.depth === depth);

const plainText = ({ text }: Tokens.Heading) => text.replaceAll("`", "");

export function Manual() {
  const { file = FIRST_GUIDE, section = "" } = route.value.given;
  const answer = useAnswer<string>({ path: manualPath(file), as: "text" });
  const tokens = useMemo(() => Lexer.lex(answer.value ?? ""), [answer.value]);
  const [title] = headingsOf(tokens, 1);
  const body = useMemo(
    () =>
      drawTokens(
        file,
        tokens.filter((token) => token !== title),
      ),
    [tokens],
  );
  const article = useRef<HTMLElement>(null);
  useLayoutEffect(() => {
    const heading = article.current!.querySelector<HTMLElement>(`[data-section="${CSS.escape(section)}"]`);
    heading?.scrollIntoView();
    heading?.focus();
  }, [tokens, section]);
  return (
    <div class="manual">
      <article ref={article}>
        <Heading title={title ? plainText(title) : "Manual"}>
          {file !== FIRST_GUIDE && (
            <a class="button" href={link("manual", {})}>
              Contents
            </a>
          )}
        </Heading>
        {answer.status === 404 && <p>The manual has no such page.</p>}
        {answer.status !== 404 && !answer.value && <Pending answer={answer} />}
        {body}
      </article>
      <nav aria-label="On this page">
        {headingsOf(tokens, 2).map((heading) => (
          <a href={link("manual", { file, section: anchorOf(heading.text) })}>{plainText(heading)}</a>
        ))}
      </nav>
    </div>
  );
}
