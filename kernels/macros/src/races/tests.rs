use crate::handlers::handlers;

/// The errors of a handler with this body.
fn errors(body: &str) -> Vec<String> {
    let text = format!(
        "impl A {{
            fn on_m(&mut self, m: &M, ctx: &mut Ctx) {{ let mut sum = 0; let w = &mut self.w; {body} }}
            fn look(&self) -> u32 {{ 0 }}
            fn change(&mut self) {{}}
            fn take(a: &mut u32) {{}}
            fn fill(a: &mut [u32; 4]) {{ for i in par(0..4) {{ a[i] = 0; }} }}
            fn refill(a: &mut [u32; 4]) {{ Self::fill(a) }}
        }}"
    );
    let result = handlers(Default::default(), text.parse().expect("tokens"));
    result.err().into_iter().flatten().map(|error| error.to_string()).collect()
}

#[test]
fn loops_with_independent_iterations_are_accepted() {
    for body in [
        "self.a[i] = self.a[i] + self.b[m.j];",
        "self.a[m.base as usize + i].re = self.a[m.base as usize + i].im;",
        "self.a[i].re = self.a[i + 1].im;",
        "self.a[0][i] = self.a[1][i + 1];",
        "let j = n - i; self.a[j] = self.a[n - i] + self.a.len();",
        "for k in 0..4 { self.a[k][i] += self.a[3 - k][i]; if k == 2 { break; } }",
        "Self::take(&mut self.a[i]); w[i] = 1; free(&w[i]);",
        "let cell = &mut self.a[i]; cell.x = 1; self.lists[i].push(1);",
        "let mut sum = 0; sum -= 1; self.a[i] = sum;",
        "if i == 0 { continue; } sum += self.look(); sum += ctx.table(T)[i];",
        "if i > 3 { ctx.fail(1) }",
    ] {
        assert_eq!(errors(&format!("for i in par(0..n) {{ {body} }}")), [""; 0], "{body}");
    }
    assert_eq!(errors("for (y, x) in par(0..n, 0..n) { self.a[x][y + 1] = 0; }"), [""; 0]);
}

#[test]
fn each_race_gives_one_error_that_names_the_place() {
    let same_part = |name: &str| format!("may write the same part of `{name}`");
    let another = |name: &str| format!("another iteration may write this part of `{name}`");
    for (body, expected) in [
        ("self.total += 1;", same_part("self.total")),
        ("sum = i;", same_part("sum")),
        ("sum -= 1;", same_part("sum")),
        ("sum = other.max(i);", same_part("sum")),
        ("self.a[i / 2] = 0;", same_part("self.a")),
        ("self.a[i - i] = 0;", same_part("self.a")),
        ("self.a[self.b[i]] += 1;", same_part("self.a")),
        ("self.a[i + self.b[i]] = 1;", same_part("self.a")),
        ("self.a[i as u8 as usize] = 1;", same_part("self.a")),
        ("let i = 0; self.a[i] = 0;", same_part("self.a")),
        ("let mut j = i; j = 0; self.a[j] = 0;", same_part("self.a")),
        ("for k in 0..2 { self.a[i + k] = 0; }", same_part("self.a")),
        ("if let Some(i) = n.checked_add(1) { self.a[i] = 0; }", same_part("self.a")),
        ("self.list.push(i);", same_part("self.list")),
        ("self.change();", same_part("self")),
        ("free(w);", same_part("w")),
        ("let all = &mut self.a; all[i] = 0;", same_part("self.a")),
        ("for cell in self.a.iter_mut() { *cell = 0; }", same_part("self.a")),
        ("self.a[i] = self.a[i + 1];", another("self.a")),
        ("self.a[i][0] = self.a[0][i];", another("self.a")),
        ("self.a[n][i] = self.a[m.n][i + 1];", another("self.a")),
        ("self.a[i] = (1, [free(&self.a)]).0;", another("self.a")),
        ("self.a[i + self.a[0]] = 0;", another("self.a")),
        ("self.a[i] = stencil::star!(&self.a, [i], &C);", another("self.a")),
        ("self.a[i] = self.look();", "could read `self.a`".to_owned()),
        ("sum += 1; self.a[i] = sum;", "`sum` is reduced by".to_owned()),
        ("sum += 1; sum |= 1;", "reduced in two ways".to_owned()),
        ("ctx.reply(&R {});", "cannot call `ctx.reply`".to_owned()),
        ("self.a[i] = ctx.random();", "cannot call `ctx.random`".to_owned()),
        ("free(ctx);", "cannot pass `ctx`".to_owned()),
        ("break;", "cannot end".to_owned()),
        ("return;", "cannot end".to_owned()),
        ("loop { continue 'outer; }", "cannot end".to_owned()),
        ("for j in par(0..n) {}", "cannot be nested".to_owned()),
        ("Self::refill(&mut self.a[i]);", "cannot be nested".to_owned()),
    ] {
        let found = errors(&format!("'outer: loop {{ for i in par(0..n) {{ {body} }} }}"));
        assert!(found.len() == 1 && found[0].contains(&expected), "{body}: {found:?}");
    }
    for body in ["self.a[y] = x;", "self.a[y + x] = 0;", "self.a[y][x] = self.a[x][y];"] {
        assert_eq!(errors(&format!("for (y, x) in par(0..n, 0..n) {{ {body} }}")).len(), 1, "{body}");
    }
}

#[test]
fn a_loop_of_another_shape_is_refused() {
    for (head, expected) in [
        ("mut i in par(0..n)", "one name for each range"),
        ("i in par(0..n, 0..n)", "one name for each range"),
        ("i in par(0..=n)", "write `from..to`"),
        ("(a, b, c, d) in par(0..1, 0..1, 0..1, 0..1)", "at most 3 ranges"),
    ] {
        let found = errors(&format!("for {head} {{}}"));
        assert!(found.len() == 1 && found[0].contains(expected), "{head}: {found:?}");
    }
}
