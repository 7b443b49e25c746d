//! The strongly connected components of a directed graph.

/// Numbers the nodes so that two have the same number exactly if each can reach the other. It is Kosaraju's
/// algorithm, without recursion.
pub(super) fn components(successors: &[Vec<usize>]) -> Vec<usize> {
    let count = successors.len();
    let mut finished = Vec::with_capacity(count);
    let mut is_visited = vec![false; count];
    for root in 0..count {
        let mut stack = Vec::new();
        if !std::mem::replace(&mut is_visited[root], true) {
            stack.push((root, successors[root].iter()));
        }
        while let Some((node, rest)) = stack.last_mut() {
            match rest.find(|it| !is_visited[**it]) {
                Some(&next) => {
                    is_visited[next] = true;
                    stack.push((next, successors[next].iter()));
                }
                None => {
                    finished.push(*node);
                    stack.pop();
                }
            }
        }
    }
    let mut predecessors = vec![Vec::new(); count];
    for (from, all) in successors.iter().enumerate() {
        all.iter().for_each(|to| predecessors[*to].push(from));
    }
    let mut numbers = vec![usize::MAX; count];
    for root in finished.into_iter().rev() {
        let mut stack = vec![root];
        while let Some(node) = stack.pop() {
            if numbers[node] == usize::MAX {
                numbers[node] = root;
                stack.extend(&predecessors[node]);
            }
        }
    }
    numbers
}
