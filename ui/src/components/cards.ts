/** Shows table rows as cards on small screens. `app.css` has the styles. */

/** Attachment for a table's container. It copies the column headers to the cells, which show them as labels. */
export function asCards(container: HTMLElement): () => void {
  const label = () => {
    container.toggleAttribute('data-cards', container.querySelector('table') !== null);
    const headers = [...container.querySelectorAll('thead th')].map((header) =>
      header.querySelector('.hidden') ? '' : (header.textContent?.trim() ?? ''),
    );
    for (const cell of container.querySelectorAll<HTMLTableCellElement>('tbody td'))
      cell.dataset.label = cell.colSpan > 1 ? '' : (headers[cell.cellIndex] ?? '');
  };
  label();
  const observer = new MutationObserver(label);
  observer.observe(container, { childList: true, subtree: true });
  return () => observer.disconnect();
}
