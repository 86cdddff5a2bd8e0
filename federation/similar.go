package federation

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// Similar returns the known names that name may be a misspelling of, the nearest
// ones first.
func Similar(name string, known []string) []string {
	distance := make(map[string]int)
	for _, k := range known {
		if n := editDistance(strings.ToLower(name), k); n <= max(1, len(k)/3) && n < len(k) {
			distance[k] = n
		}
	}
	return slices.SortedFunc(maps.Keys(distance), func(a, b string) int {
		return cmp.Or(cmp.Compare(distance[a], distance[b]), strings.Compare(a, b))
	})
}

// editDistance counts the insertions, deletions, replacements and swaps of adjacent bytes that
// turn a into b. For an a of over 64 bytes, it returns the length of a.
func editDistance(a, b string) int {
	if len(a) > 64 {
		return len(a)
	}
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	var last, beforeLast []int
	for i := range len(a) {
		beforeLast, last, row = last, row, make([]int, len(b)+1)
		row[0] = i + 1
		for j := range len(b) {
			replaced := last[j]
			if a[i] != b[j] {
				replaced++
			}
			row[j+1] = min(replaced, row[j]+1, last[j+1]+1)
			if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				row[j+1] = min(row[j+1], beforeLast[j-1]+1)
			}
		}
	}
	return row[len(b)]
}
