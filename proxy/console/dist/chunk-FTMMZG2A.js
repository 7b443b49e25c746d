import{s}from"./chunk-R2QFNM4J.js";var e=t=>`'${t.replaceAll("'","''")}'`;function o(t,r){return`SELECT stored_ms, ${t==="topic"?"tag, keys, text":"type, source, subject, data"}
FROM ${t}(${e(r)})
ORDER BY stored_ms DESC LIMIT 100`}var i=(t,r)=>s(["sql"],{q:o(t,r)});export{e as a,o as b,i as c};
