//! A matrix that takes its values from a sheet or from the names of files.

#[track_caller]
fn check(script: &str, expected: &str) {
    let setup = r#"
        t() { tripod run -q -k "$@" 2> err || cat err; }
        task() { echo "task.$1 = { matrix = { $2 }, command = '$3' $4 }" >> tasks.toml; }
        SHEET='sample.sheet = "s.csv"'"#;
    crate::fleet::check(None, &format!("{setup}\n{script}"), expected);
}

#[test]
fn a_sheet_is_read_as_people_save_it() {
    let script = r#"
        task a "$SHEET" 'echo "$sample=$read_1"'
        for text in 'sample,read_1\nx,a b\ny,c\n' '\xef\xbb\xbfSample;Read 1\r\nx;a b\r\n;\r\n\r\ny;c' \
            'READ-1\tSAMPLE\na b\tx\nc\ty\n' 'sample, read_1\nx, a b\ny, c\n' 'sep=|\nsample|read_1\n"x"|"a b"\ny|c\n' \
            '[Data],\nsample,read_1\nx ,a b \ny, c\n[Settings],\nVersion,2\n'; do
            printf "$text" > s.csv; t a | xargs
        done
        printf 'sample,read_1\nx,a b\ny,c\n' | iconv -t UTF-16 > s.csv; t a | xargs"#;
    check(script, &"x=a b y=c\n".repeat(7));
}

#[test]
fn each_sample_goes_through_the_steps_and_only_changed_rows_run_again() {
    let script = r#"
        printf 'sample,text,note,PATH\nx,$(touch bad),,no\ny,two,,no\n' > s.csv
        task write "$SHEET" 'echo "$text" > $sample.txt; echo wrote $sample; [ $PATH != $path ]' ', outputs = "${sample}.txt", columns = ["text", "path"]'
        task show "$SHEET" 'cat $sample.txt' ', after = "write:${sample}"'
        t show:x; sed -i 's/,,/,new,/; s/two/three/' s.csv; t show; ls bad 2> /dev/null; :"#;
    check(script, "wrote x\n$(touch bad)\nwrote y\n$(touch bad)\nthree\n");
}

#[test]
fn rows_with_the_same_values_are_one_task_unless_it_uses_what_differs() {
    let script = r#"
        printf 'sample,lane,file,group\nx,1,a,g\nx,2,b,g\ny,1,c,h\n' > s.csv
        task lanes "$SHEET, lane.sheet = 's.csv', k = [5]" 'echo $sample$lane$file$k'
        task merge "$SHEET" 'echo $sample$group'
        t lanes merge | xargs; t lanes:5:2:x
        task wrong "$SHEET" 'echo $file'; t wrong | grep -c 'uses `file`, but the rows for `wrong:x` differ'"#;
    check(script, "x1a5 x2b5 y1c5 xg yh\nx2b5\n1\n");
}

#[test]
fn a_faulty_sheet_is_named_and_stops_only_the_tasks_that_need_it() {
    let script = r#"
        task a "$SHEET" 'echo $sample'; echo 'task.other.command = "echo fine"' >> tasks.toml
        t other; t a | tail -1 | cut -d' ' -f5-7
        for text in 'name,x\na,b' 'sample\n' 'sample,x\n,b' 'sample,x\na,b,c'; do
            printf "$text" > s.csv; t a | tail -1 | cut -d' ' -f5-
        done"#;
    let expected = "fine\ncannot read s.csv:\n\
        s.csv has no column `sample`, but: name, x\n\
        s.csv has no rows\n\
        s.csv has a row without a `sample`: ,b\n\
        s.csv has a row with more columns than the header; quote values with separators: a,b,c\n";
    check(script, expected);
}

#[test]
fn a_pattern_gives_the_parts_of_the_names_or_the_paths() {
    let script = r#"
        task parts 'id.files = ["in/{id}_R?.fq", "!in/skip*"]' 'echo "<$id>"'
        task paths 'file.files = "./in/*_R1.fq"' 'echo "<$file>"'
        t parts | grep -c 'no file matches'
        mkdir in; touch in/{b,'a c',skip,._b}_R{1,2}.fq; t parts paths"#;
    check(script, "1\n<a c>\n<b>\n<in/a c_R1.fq>\n<in/b_R1.fq>\n<in/skip_R1.fq>\n");
}

#[test]
fn every_column_reaches_a_program_and_counts() {
    let script = r#"
        task a "$SHEET" 'PATH=.:$PATH step' ', inputs = "step"'; echo 'printenv data more | xargs' > step; chmod +x step
        printf 'sample,data,more\nx,1,2\ny,5,6\n' > s.csv; t a
        sed -i s/,2/,3/ s.csv; t a
        echo x,4,3 >> s.csv; t a
        task b "$SHEET" 'echo "$dtaa"'; t b | grep -c 'dtaa: '"#;
    check(script, "1 2\n5 6\n1 3\n1 4 3\n2\n");
}

#[test]
fn an_optional_column_may_be_empty() {
    let script = r#"
        task a "$SHEET" 'echo $sample $r2' ', inputs = ["${r1}", "${r2}", "raw/${r2}"]'
        task b "$SHEET" 'echo b' ', after = "a:${control}"'
        mkdir raw; touch 1 2 raw/2; printf 'sample,r1,r2,control\nx,1,,\ny,1,2,x\n' > s.csv; t b:x; t b:y a; touch raw/new; t a"#;
    check(script, "b\nx\ny 2\nb\n");
}

#[test]
fn what_is_no_sample_is_skipped_or_refused() {
    let script = r#"
        task a "$SHEET" 'echo $sample'
        rows() { printf '%s\n' "$@" > s.csv; t a | xargs -d '\n' | sed 's/.*s.csv has //; s/[;:].*//'; }
        rows $'sample\ttype' $'a\tsample' $'b\tcontrol'
        rows '[Header],' $(seq -f key%g,1 40) '[BCLConvert_Data]' Sample,Index a,AC b,GT '[Cloud_Settings]' Version,2 '[Cloud_Data]' Project,Sample p,a
        rows '# made today' folder,sample d,a '#d,c' '# a note' d,b
        rows sample,data a,1 Sample,Data b,2
        rows sample,note a, b,text
        rows sample,data total,t.fq b,b.fq
        rows sample,data a,1 '[batch 2],' b,2
        rows '[Tumor_Data]' sample,data a,1 '[Normal_Data]' sample,data b,2
        rows sample,data a,1 data,sample 2,b
        rows sample,data a,1 'Batch 2,' b,2
        rows sample,r1,r2 a,1,2 Controls,, b,1,2
        rows sample,data a,1 Controls b,2
        rows sample,reads a,1 b,2 Total:,3
        rows sample,data a,1 '#2,1'"#;
    let expected = "a b\na b\na b\na b\na b\ntotal b\n\
        the heading [batch 2] between its rows\nthe heading [Normal_Data] between its rows\n\
        a second header that differs from the first\n\
        a row that may be a heading\na row that may be a heading\n\
        a row with fewer columns than the header\na row that looks like a total\n\
        a row that may be a comment\n";
    check(script, expected);
}

#[test]
fn a_sheet_is_relative_to_the_task_file() {
    let script = r#"
        task a "$SHEET" 'echo $sample'; mkdir sub; mv tasks.toml sub
        printf 'sample\nhere\n' > s.csv; printf 'sample\nbeside\n' > sub/s.csv
        t sub/tasks.toml; sed -i 's|"s.csv|"${PWD}/s.csv|' sub/tasks.toml; t sub/tasks.toml"#;
    check(script, "beside\nhere\n");
}

#[test]
fn a_run_that_has_changed_its_sheet_says_so() {
    let script = r#"
        task a "$SHEET" 'echo y > row; grep -q y s.csv || cat row >> s.csv'; printf 'sample\nx\n' > s.csv
        for run in 1 2; do t a; grep -c 's.csv has changed during the run' err; done; :"#;
    check(script, "1\n0\n");
}
