// Draws the tokens of a Markdown page as elements. No string becomes markup, so HTML other than <br> is left out.
import type { MarkedToken, Token, Tokens } from "marked";
import { type ComponentChildren, h } from "preact";
import { link } from "../../route";
import { pathOf, urlOf } from "../../server";
import { anchorOf, resolveLink } from "./links";

export const manualPath = (file: string) => pathOf("studio/manual", { file });

function drawLink(page: string, { href, tokens }: Tokens.Link) {
  const label = drawTokens(page, tokens);
  if (href.startsWith("https://"))
    return (
      <a href={href} rel="noreferrer">
        {label}
      </a>
    );
  const target = resolveLink(page, href);
  if (!target) return <span title={href}>{label}</span>;
  return <a href={target.file.endsWith(".md") ? link("manual", target) : urlOf(manualPath(target.file))}>{label}</a>;
}

function drawTable(page: string, { header, rows }: Tokens.Table) {
  const drawCell = (cell: Tokens.TableCell) =>
    h(cell.header && cell.text ? "th" : "td", {}, drawTokens(page, cell.tokens));
  return (
    <div class="table" tabIndex={0}>
      <table>
        <thead>
          <tr>{header.map(drawCell)}</tr>
        </thead>
        <tbody>
          {rows.map((cells) => (
            <tr>{cells.map(drawCell)}</tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

function drawToken(page: string, token: MarkedToken): ComponentChildren {
  switch (token.type) {
    case "heading":
      return h(
        `h${token.depth}`,
        { "data-section": anchorOf(token.text), tabIndex: -1 },
        drawTokens(page, token.tokens),
      );
    case "paragraph":
      return <p>{drawTokens(page, token.tokens)}</p>;
    case "blockquote":
    case "del":
    case "em":
    case "strong":
      return h(token.type, {}, drawTokens(page, token.tokens));
    case "list": {
      const items = token.items.map((item) => <li>{drawTokens(page, item.tokens)}</li>);
      return token.ordered ? <ol start={Number(token.start)}>{items}</ol> : <ul>{items}</ul>;
    }
    case "code":
      return <pre tabIndex={0}>{token.text}</pre>;
    case "codespan":
      return <code>{token.text}</code>;
    case "table":
      return drawTable(page, token);
    case "link":
      return drawLink(page, token);
    case "image": {
      const target = resolveLink(page, token.href);
      return target ? <img src={urlOf(manualPath(target.file))} alt={token.text} /> : token.text;
    }
    case "br":
    case "hr":
      return h(token.type, {});
    case "html":
      return token.text === "<br>" ? <br /> : null;
    case "text":
      return token.tokens ? drawTokens(page, token.tokens) : token.text;
    case "escape":
      return token.text;
    default:
      return null;
  }
}

/** Draws tokens of the file `page`, to which their links are relative. */
export const drawTokens = (page: string, tokens: Token[]) =>
  tokens.map((token) => drawToken(page, token as MarkedToken));
