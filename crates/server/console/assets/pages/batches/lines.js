// Finds the line numbers of a preview's rows, because errors refer to lines and the preview does not report them.

const SEARCHED_BYTES = 64 << 10;

/**
 * Returns no numbers unless the header and the rows are on consecutive non-blank lines. That excludes workbooks.
 * @param {File} file
 * @param {{columns: string[], rows: string[][]}} preview
 */
export async function lineNumbers(file, { columns, rows }) {
  const lines = (await file.slice(0, SEARCHED_BYTES).text())
    .split(/\r\n?|\n/)
    .map((text, index) => ({ text: text.replaceAll('""', '"'), number: index + 1 }))
    .filter(({ text }) => text.trim());

  /** A long cell is shortened with an ellipsis. @param {string[]} cells @param {number} index */
  const isAt = (cells, index) => cells.every((cell) => lines[index]?.text.includes(cell.replace(/…$/, "")));
  const header = lines.findIndex((_, start) => [columns, ...rows].every((cells, row) => isAt(cells, start + row)));
  return header < 0 ? [] : rows.map((_, row) => lines[header + 1 + row].number);
}
