//! Prints tables for the terminal.

use std::ops::RangeBounds;

/// Returns one line for each row, with two spaces between columns. The columns in `numeric` are aligned to the right.
pub fn align<Row: AsRef<[String]>>(rows: &[Row], numeric: impl RangeBounds<usize>) -> String {
    let rows = || rows.iter().map(Row::as_ref);
    let width = |column: usize| rows().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max();
    let widths: Vec<usize> = (0..).map_while(width).collect();
    let pad = |(column, cell): (usize, &String)| {
        let padding = " ".repeat(widths[column] - cell.chars().count());
        if numeric.contains(&column) { format!("{padding}{cell}  ") } else { format!("{cell}{padding}  ") }
    };
    rows().map(|row| row.iter().enumerate().map(pad).collect::<String>().trim_end().to_owned() + "\n").collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn columns_are_as_wide_as_their_longest_cell_in_characters() {
        let rows = [["größe", "7", "a"], ["q", "1200", ""]].map(|row| row.map(str::to_owned));
        assert_eq!(super::align(&rows, 1..2), "größe     7  a\nq      1200\n");
    }
}
