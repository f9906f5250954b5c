/** Returns whether the text contains every word of the filter, ignoring case. */
export function matchesFilter(text: string, filter: string): boolean {
  const lowerText = text.toLowerCase();
  return filter
    .toLowerCase()
    .split(/\s+/)
    .every((word) => lowerText.includes(word));
}
