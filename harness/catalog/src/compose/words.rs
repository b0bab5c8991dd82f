//! Splits a `command` that is written as one string.
//!
//! Compose's rules are not a shell's, so `shlex` does not do: `#` begins no comment, a backslash
//! escapes any letter within double quotes too, and an operator such as `&&` ends the command.

/// Returns the words of `line`, or `None` if its quotes or parentheses do not match.
pub(super) fn split(line: &str) -> Option<Vec<String>> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut letters = line.chars();
    while let Some(letter) = letters.next() {
        match letter {
            ' ' | '\t' | '\r' | '\n' => words.extend(word.take()),
            ';' | '&' | '|' | '<' | '>' => {
                // The number in `2>` is a part of the operator.
                word.take_if(|word| letter == '>' && word.parse::<u32>().is_ok());
                break;
            }
            '\\' => word.get_or_insert_default().push(unescaped(letters.next()?)),
            '\'' | '"' => {
                let word = word.get_or_insert_default();
                loop {
                    match letters.next()? {
                        inner if inner == letter => break,
                        '\\' if letter == '"' => word.push(unescaped(letters.next()?)),
                        inner => word.push(inner),
                    }
                }
            }
            '`' => copy_substitution(&mut letters, word.get_or_insert_default(), '`', '`')?,
            '(' => {
                let word = word.as_mut().filter(|word| word.ends_with('$'))?;
                copy_substitution(&mut letters, word, '(', ')')?;
            }
            ')' => return None,
            _ => word.get_or_insert_default().push(letter),
        }
    }
    words.extend(word);
    Some(words)
}

fn unescaped(letter: char) -> char {
    match letter {
        'n' => '\n',
        't' => '\t',
        _ => letter,
    }
}

/// Appends a command substitution to `word` as it is written. Nothing executes it.
fn copy_substitution(
    letters: &mut std::str::Chars<'_>,
    word: &mut String,
    opening: char,
    closing: char,
) -> Option<()> {
    word.push(opening);
    loop {
        let letter = letters.next()?;
        word.push(letter);
        match letter {
            '\\' => word.push(letters.next()?),
            _ if letter == closing => return Some(()),
            _ if letter == opening => return None,
            _ => {}
        }
    }
}
