async function*d(a){let t=a.getReader(),e=new TextDecoder("utf-8",{fatal:!0}),n="";try{for(let i=await t.read();!i.done;i=await t.read()){let r=e.decode(i.value,{stream:!0}).split(`
`);r[0]=n+r[0],n=r.pop()??"",r.length>0&&(yield r)}n+=e.decode(),n!==""&&(yield[n])}finally{await t.cancel().catch(()=>{})}}function c(a){let t=e=>{let n=/^[=+\-@\t\r]/.test(e)&&!/^-[\d.]+(e[+-]?\d+)?$/i.test(e)?`'${e}`:e;return/[",\r\n]/.test(n)?`"${n.replaceAll('"','""')}"`:n};return`${a.map(e=>t(String(e??""))).join(",")}\r
`}export{c as a,d as b};
