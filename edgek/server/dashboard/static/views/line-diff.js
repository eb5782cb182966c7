// Finds the lines in which two texts differ, from their longest common subsequence.

const CELLS_MAX = 1_000_000; // Larger texts are compared without regard to the order of lines.

/** Returns, for each of the two arrays of lines, the set of indexes that the other one lacks. */
export function differingLines(left, right) {
  const indexes = (lines, test) => new Set([...lines.keys()].filter((n) => test(lines[n])));
  if (left.length * right.length > CELLS_MAX) {
    const [inLeft, inRight] = [new Set(left), new Set(right)];
    return [indexes(left, (line) => !inRight.has(line)), indexes(right, (line) => !inLeft.has(line))];
  }
  // common[i][j] is the number of lines that left[i...] and right[j...] share.
  const common = Array.from({ length: left.length + 1 }, () => new Uint16Array(right.length + 1));
  for (let i = left.length - 1; i >= 0; i--) {
    for (let j = right.length - 1; j >= 0; j--) {
      common[i][j] = left[i] === right[j] ? common[i + 1][j + 1] + 1 : Math.max(common[i + 1][j], common[i][j + 1]);
    }
  }
  const [onlyLeft, onlyRight] = [new Set(left.keys()), new Set(right.keys())];
  for (let i = 0, j = 0; i < left.length && j < right.length; ) {
    if (left[i] === right[j]) {
      onlyLeft.delete(i++);
      onlyRight.delete(j++);
    } else if (common[i + 1][j] >= common[i][j + 1]) i++;
    else j++;
  }
  return [onlyLeft, onlyRight];
}
