/** Renders the Markdown or HTML of a text panel. */
import { interpolate, type VariableValues } from './variables';

/** The result is plain text in elements and in attributes, with or without quotes. */
const escapeHtml = (text: string) =>
  text.replace(/[&<>"'`=\s]/g, (character) => `&#${character.charCodeAt(0)};`);

/** Returns HTML that is not yet sanitized. The values of variables stay text, because senders choose them. */
export async function toHtml(content: string, mode: string, values: VariableValues): Promise<string> {
  // Markdown has no escape that also works in code and in links, so the values are inserted afterwards.
  const inserted: string[] = [];
  const withMarks = interpolate(
    content,
    values,
    'text',
    (value) => `saturnvalue${inserted.push(value) - 1}x`,
  );

  const html = mode === 'html' ? withMarks : await (await import('marked')).marked.parse(withMarks);
  return html.replace(/saturnvalue(\d+)x/g, (mark, index: string) =>
    escapeHtml(inserted[Number(index)] ?? mark),
  );
}

/** Returns HTML without scripts, styles and images. */
export async function renderText(content: string, mode: string, values: VariableValues): Promise<string> {
  const [html, { default: purify }] = await Promise.all([toHtml(content, mode, values), import('dompurify')]);
  return purify.sanitize(html, {
    FORBID_TAGS: ['style', 'img', 'iframe', 'form', 'input', 'svg'],
    FORBID_ATTR: ['style', 'id'],
  });
}
