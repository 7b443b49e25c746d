import{s as r}from"./chunk-57U3GJD7.js";var e=t=>`'${t.replaceAll("'","''")}'`;function o(t,s){return`SELECT stored_ms, ${t==="topic"?"tag, keys, text":"type, source, subject, data"}
FROM ${t}(${e(s)})
ORDER BY stored_ms DESC LIMIT 100`}var i=(t,s)=>r(["sql"],{q:o(t,s)});export{e as a,o as b,i as c};
